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

#[test]
fn hints_are_ignored_with_a_notice() {
    let site = Site::new();
    for line in [
        "ssl-engine rdrand",
        "ssl-workaround-bogus-keylogfile off",
        "tune.comp.res.ring on",
        "tune.debug-file-directory /usr/lib/debug",
        "tune.disable-elf-symbols",
        "tune.quic.interop off",
        "tune.quic.sec.stateless-reset-rate 100",
        "tune.sched.remote-work-budget 100",
        "tune.ssl.ktls-unsafe",
        "tune.vars.from-map.max 100",
    ] {
        let messages = site.check(&format!("global\n {line}\n{PROXY}")).unwrap();
        let name = line.split(' ').next().unwrap();
        assert!(messages.contains(&format!("'{name}' in section 'global' has no effect")), "{messages}");
    }
    let messages = site.check(&format!("global\n ssl-engine pkcs11\n{PROXY}")).unwrap_err();
    assert!(messages.contains("other than 'rdrand' is not supported by lb"), "{messages}");
}
