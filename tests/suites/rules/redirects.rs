//! The options of `redirect` and of the other actions that respond.

use crate::support::client::get;
use crate::support::compare::on_both;

#[test]
fn append_slash_works_without_drop_query() {
    on_both(|mut site| {
        site.start(
            "frontend f\n bind <0>\n http-request redirect scheme https append-slash if { path /secure }\n \
             http-request redirect prefix / append-slash",
        );
        for (target, location) in [
            ("/docs", "/docs/"),
            ("/docs/", "/docs/"),
            ("/secure", "https://site.test/secure/"),
            ("/docs?a=1", if site.is_lb() { "/docs/?a=1" } else { "/docs?a=1/" }),
        ] {
            assert_eq!(get(site.at[0], target, &[]).header("location"), Some(location));
        }
    });
}

#[test]
fn the_last_of_a_repeated_option_counts() {
    on_both(|mut site| {
        site.start(
            "frontend f
                 bind <0>
                 http-error status 503 status 403 content-type text/a content-type text/b string no
                 http-request return status 200 status 404 if { path /return }
                 http-request deny status 429 status 400 if { path /deny }
                 http-request redirect location /a code 301 code 307 if { path /redirect }
                 http-request deny",
        );
        for (target, status) in [("/return", 404), ("/deny", 400), ("/redirect", 307)] {
            assert_eq!(get(site.at[0], target, &[]).status, status, "{target}");
        }
        assert_eq!(get(site.at[0], "/", &[]).header("content-type"), Some("text/b"));
    });
}
