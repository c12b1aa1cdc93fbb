//! The keywords that are new in HAProxy 3.5. `lb -c` accepts, ignores or refuses each by its name.

use crate::support::site::Site;

const PROXY: &str = "listen l\n bind <0>\n http-request return status 200";

#[test]
fn conditions_find_the_features_that_lb_has() {
    let site = Site::new();
    for name in ["FCGI", "H2", "HAVE_TCP_MD5SIG", "LINUX_CAP", "SPOE", "SSL"] {
        site.check(&format!("{PROXY}\n.if !feature({name})\n.alert {name}\n.endif")).unwrap();
    }
}
