//! The `expect-proxy` and `expect-netscaler-cip` actions.

use crate::model::rule::action::{ActionSpec, act, action};
use crate::model::rule::{Kind, Verdict};

pub(super) const ROWS: &[ActionSpec] = &[
    action("expect-proxy", &[Kind::TcpConnection], |_| {
        act((), |(), exchange| {
            exchange.session.expects.proxy = true;
            Verdict::Continue
        })
    }),
    action("expect-netscaler-cip", &[Kind::TcpConnection], |_| {
        act((), |(), exchange| {
            exchange.session.expects.netscaler = true;
            Verdict::Continue
        })
    }),
];
