//! Which sections' rules a request passes.

use crate::support::client::get;
use crate::support::compare::{GET, connect, exchange, on_both};
use crate::support::{message::response, origin::Origin};

#[test]
fn a_listen_section_runs_its_rules_once_for_any_frontend() {
    let origin = Origin::start(|request| {
        let added = request.headers.iter().filter(|(name, _)| name.starts_with("x-"));
        response(200, "", &added.count().to_string())
    });
    on_both(|mut site| {
        site.start(&format!(
            "frontend f\n bind <0>\n default_backend l\n\
             listen l\n bind <1>\n option forwardfor\n stats uri /stats\n stats auth a:b\n \
             http-request deny if {{ path /deny }}\n http-request add-header x-request 1\n \
             redirect location / if {{ path /moved }}\n http-response add-header seen 1\n \
             http-after-response add-header seen 2\n server s {0}\n\
             frontend raw\n mode tcp\n bind <2>\n default_backend closed\n\
             listen closed\n mode tcp\n bind <3>\n tcp-request content reject\n server s {0}",
            origin.address
        ));
        for address in [site.at[0], site.at[1]] {
            assert_eq!(
                ["/deny", "/stats", "/moved"].map(|path| get(address, path, &[]).status),
                [403, 401, 302]
            );
            let response = get(address, "/", &[]);
            assert_eq!(response.text(), "2");
            assert_eq!(response.headers.iter().filter(|(name, _)| name == "seen").count(), 2);
        }
        assert_eq!(exchange(&mut connect(site.at[2]), GET), "");
    });
}

#[test]
fn a_backend_is_not_the_default_of_the_frontend_with_its_name() {
    on_both(|mut site| {
        site.start("frontend a\n bind <0>\n use_backend a if { path /a }\nbackend a\n http-request return status 200");
        assert_eq!(["/a", "/b"].map(|path| get(site.at[0], path, &[]).status), [200, 503]);
    });
}
