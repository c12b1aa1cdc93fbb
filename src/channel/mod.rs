//! The messages between the monitor and the worker. Every link is an [`lb_wire::channel::Channel`].
//!
//! | Privileged end | The worker can | Messages |
//! |---|---|---|
//! | Master | Report that it is ready or stuck, and reply to requests | [`protocol::Message`] |
//! | Config writer | Read, validate and install a configuration, as far as `shared-config` allows, and look up keys in the loaded lists' files | `lb_push::disk::writer` |
//! | Broker | Access the files, run the hooks, look up the servers and list the containers that the configuration names | `lb_engine::privileged` |
//! | VIP agent | Hold the configured VIPs for at most one lease, and relay their connections | `lb_vip::agent` |
//! | Session agent | Read, freeze, rebuild and probe TCP connections whose local address is a configured VIP | `lb_vip::kernel::sessions` |
//! | Filter agent | Have its own sockets drop SYNs | `lb_engine::filter_agent` |
//! | Route agent | Select among the configured routes | `lb_vip::route` |
//! | Prober | Trigger probes of the VIPs and the tie-breaker | `lb_vip::tie_breaker` |
//! | `notify` and state scripts | Trigger the configured commands | `lb_vip::notify` |
//! | Track scripts | Only read their results | `lb_vip::track` |
//! | Inspector | Read its findings on scripts and VIPs, and have it record whether the node was removed | [`inspection`] |

mod control;
pub(crate) mod helpers;
pub(crate) mod inspection;
pub(crate) mod protocol;
pub(crate) mod reload_socket;
pub(crate) mod snapshot;

pub(crate) use control::{Control, Envelope, RequestId};

use crate::cli::transcript::Transcript;
use crate::load::LoadKind;
use lb_proxy::change::deploy::{Bundle, FilesVerdict};
use std::os::fd::AsFd;
use std::time::Duration;

/// Time that another process gets to load a configuration.
pub(crate) const LOAD_TIMEOUT: Duration = Duration::from_secs(300);
/// Time for the connections to the VIPs to finish before the cluster node stops. After SIGTERM, `hard-stop-after`
/// replaces it. After a reload, the remaining connections continue under the new worker's node.
pub(crate) const VIP_DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

/// Outcome of a reload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReloadOutcome {
    /// `true` if the new configuration is running, `false` if the previous one is still running.
    pub(crate) success: bool,
    /// Messages logged during the reload.
    pub(crate) logs: Transcript,
}

/// Checks and reloads the configuration on behalf of the config writer.
pub(crate) trait ConfigHost {
    /// Validates `changes` on top of the files that a load of `kind` reads. Returns the warnings on success and the errors
    /// on failure.
    fn check(&mut self, changes: Bundle, kind: &LoadKind) -> Result<String, Transcript>;
    /// Validates the files on the disk.
    fn check_installed(&mut self) -> FilesVerdict;
    /// Reloads the configuration.
    fn reload(&mut self, kind: &LoadKind) -> ReloadOutcome;
}

/// The privileged end of configuration pushes. Without a monitor, the worker's loop polls it.
pub(crate) trait PushHandler: AsFd {
    /// Handles one request. Returns `false` if the other end has closed the channel.
    fn serve(&mut self, host: &mut dyn ConfigHost) -> bool;
    /// Records the files that were read as the running configuration, after a reload that no push has caused.
    fn loaded(&mut self);
}
