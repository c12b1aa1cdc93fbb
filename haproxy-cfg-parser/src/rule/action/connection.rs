//! Actions that are only allowed in TCP rule sets.

use super::{ActionSpec, CONNECTION, TCP_RESPONSE, action};
use crate::rule::*;

#[rustfmt::skip]
pub(super) const ACTION_SPECS: &[ActionSpec] = &[
    action("close", TCP_RESPONSE, "", none, "Closes the server connection.", "close"),
    action("expect-netscaler-cip", CONNECTION, "layer4", layer4, "Reads the client's address from a NetScaler Client IP header.", "expect-netscaler-cip layer4"),
    action("expect-proxy", CONNECTION, "layer4", layer4, "Reads the client's address from a PROXY protocol header.", "expect-proxy layer4"),
];
