//! Runtime changes to the destination of a check.

use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// New destination and `agent-send` string of a check. `None` keeps the current setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckTarget {
    pub ip: Option<IpAddr>,
    pub port: Option<u16>,
    pub send: Option<String>,
}

haproxy_cfg_parser::pin_structs! { CheckTarget { ip, port, send } }

impl CheckTarget {
    /// Overrides the settings that `newer` has.
    pub(crate) fn merge(&mut self, newer: &Self) {
        self.ip = newer.ip.or(self.ip);
        self.port = newer.port.or(self.port);
        if newer.send.is_some() {
            self.send.clone_from(&newer.send);
        }
    }
}
