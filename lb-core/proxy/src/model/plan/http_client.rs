//! Settings of the client for lb's own HTTP requests.

use crate::model::resolve::names::NameSources;
use lb_tls::Connector;
use std::sync::Arc;
use std::time::Duration;

/// The `httpclient.*` settings of one configuration.
#[derive(Debug)]
pub struct Settings {
    pub(crate) names: NameSources,
    /// `httpclient.timeout.connect`: time allowed to connect to one IP address, including the TLS handshake.
    pub(crate) connect_timeout: Duration,
    /// `httpclient.retries`: how many more times to try all of a host's addresses after each of them has
    /// failed once.
    pub(crate) retries: u32,
    /// Default TLS configuration, for requests that specify none.
    pub connector: Option<Arc<Connector>>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            names: NameSources::default(),
            connect_timeout: Duration::from_secs(5),
            retries: 3,
            connector: None,
        }
    }
}
