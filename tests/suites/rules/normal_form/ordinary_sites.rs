//! Sites that work on HAProxy, and that the normal form must not break.

use super::check_in;
use crate::support::compare::on_both;

#[test]
fn unusual_paths_pass_ordinary_rules_unchanged() {
    const RULES: &str = r"http-request deny if { path_beg /admin /.env /server-status } !{ src 10.0.0.0/8 }
                          http-request deny if { path_end .bak .sql } || { path_dir .git }
                          http-request deny if { path_reg ^/(wp-login|xmlrpc)\.php }";
    let requests = [
        // GitLab, and git over HTTP
        "/api/v4/projects/group%2Fproject/repository/files/src%2Fmain%2Ers/raw?ref=main",
        "/group/project/-/compare/v1.0...v2.0 /group/project/compare/a..b",
        "/group/project.git/info/refs?service=git-upload-pack",
        // A container registry, and npm
        "/v2/ /v2/library/debian/blobs/sha256:0a1B /v2/a/blobs/uploads/?digest=sha256%3A0a /@scope%2fname",
        // Matrix
        "/_matrix/client/v3/rooms/%21AbC%3Aa.test/state/m.room.name/ /_matrix/client/v3/directory/room/%23a%3Ab",
        // WebDAV and Nextcloud
        "/remote.php/dav/files/Ann/100%25%20Caf%C3%A9%3B%20a%5Cb.txt /remote.php/dav//files/Ann/..hidden",
        // S3
        "/bucket//Key/./with%2B%3D//slashes/?X-Amz-Credential=a%2Fb /bucket?prefix=../&delimiter=%2F",
        // Java sessions, and RabbitMQ's default virtual host
        "/shop/Cart.do;jsessionid=0A1B?x=1 /api/queues/%2F/jobs",
        // An image proxy, a wiki, and a link with a stray percent sign
        "/resize/300x200/https://a.test/Photo.JPG /wiki/AC/DC /wiki/Caf%E9 /sale/50%-off",
        // ACME, and OAuth
        "/.well-known/acme-challenge/Ab_-9 /login?next=%2Fadmin%2F..%2Fx&state=%00",
    ];
    let table = format!("app {}", requests.join(" "));
    on_both(|mut site| check_in(&mut site, &[(RULES, table.as_str())]));
}

#[test]
fn rules_about_spelling_refuse_no_more() {
    on_both(|mut site| {
        check_in(
            &mut site,
            &[
                ("http-request deny if { path_reg [A-Z] }", "app /a /a/b/ \n 403 /A"),
                ("http-request deny if { path_end / }", "app /a /a/b \n 403 /a/"),
                ("http-request deny if { path_sub // % ; }", "app /a /A/b/ \n 403 //a /%61 /a;b"),
                ("http-request deny unless { path_end / }", "app /a/ \n 403 /a"),
                ("http-request deny if { path_reg ^/(?!Public/) }", "app /Public/ /Public/X \n 403 /x"),
                ("http-request deny if { path_reg ^/api(?!/) }", "app /api/ /api/x \n 403 /apix"),
                ("http-request deny if { hdr(host) -m reg [A-Z] }", "app a.test|/ \n 403 A.test|/"),
                ("http-request deny if { path_len gt 4 }", "app /abc /ab/ \n 403 /abcd"),
                // Files for earlier releases have this guard.
                (
                    r"http-request deny deny_status 400 if !{ path,url_dec -m found } || { path,url_dec -m reg '//|/\.\.?(/|$)|[;\\]' }
                      http-request deny if { path,url_dec -i -m beg /admin }",
                    "app / /A/b/ /a%20b /100%25 \n 400 //a /%zz /a;b /a/../b \n 403 /%41dmin",
                ),
            ],
        );
    });
}

#[test]
fn allow_lists_redirects_and_signatures_keep_working() {
    on_both(|mut site| {
        check_in(
            &mut site,
            &[
                (
                    "http-request deny unless { path_beg /Shop/ /API/v1/ } || { path / }",
                    "app / /Shop/ /Shop/Cart;jsessionid=1 /API/v1/a%2Fb \n 403 /x",
                ),
                ("http-request deny unless { hdr(host) a.test:8443 }", "app a.test:8443|/ \n 403 a.test|/"),
                (
                    "http-request deny if { path_beg /admin }
                     http-request redirect location /docs/ if { path /docs }
                     http-request redirect location /shop if { path /Shop }",
                    "302 /docs /Shop \n app /docs/ /shop",
                ),
                (
                    "http-request deny if { path_beg /admin }
                     use_backend files if { path_beg /Files/ }
                     backend files
                         server s OTHER",
                    "other /Files/A \n app /files/a",
                ),
                // The link's signature is the checksum of its path as sent.
                (
                    "http-request set-var(txn.signature) urlp(s)
                     http-request deny if { path,sha1,hex,bytes(0,8),strcmp(txn.signature) lt 0 gt 0 }",
                    "app /Files//A%20b/?s=9B89E062 \n 403 /files/a%20b?s=9B89E062",
                ),
                (
                    "http-request set-var(txn.expected) path,sha1,hex,bytes(0,8)
                     http-request deny unless { urlp(s),strcmp(txn.expected) eq 0 }",
                    "app /Files//A%20b/?s=9B89E062 \n 403 /files/a%20b?s=9B89E062",
                ),
            ],
        );
    });
}
