//! The time that a check may take.

use crate::support::compare::on_both;
use lb_harness::wait;
use std::net::TcpListener;

#[test]
fn timeout_check_applies_although_the_other_limits_are_longer() {
    on_both(|mut site| {
        let _silent = TcpListener::bind(site.at[1]).unwrap();
        site.start(
            "global
                 max-spread-checks 10ms
             listen l
                 bind <0>
                 timeout connect 1h
                 timeout check 100ms
                 option httpchk
                 server s <1> check inter 1h",
        );
        wait::until("the check times out", || site.stat("l", "s", "check_status").ends_with("L7TOUT"));
    });
}
