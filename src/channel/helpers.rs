//! The worker's ends of the channels to the privileged helpers of a cluster node.

use lb_vip::agent::Remote;
use lb_vip::notify::Sender;
use lb_vip::route::RouteClient;
use lb_vip::tie_breaker::RemoteProber;
use lb_vip::track::Watch;
use lb_vip::track::policy::GroupPolicy;

/// The cluster node's handles to the helper threads that configure one VIP group and run its `notify`
/// command.
pub(crate) struct GroupHandles {
    pub(crate) agent: Option<Remote>,
    pub(crate) notify: Option<Sender>,
    pub(crate) policy: GroupPolicy,
    pub(crate) prober: Option<RemoteProber>,
    /// The channel to the session agent.
    pub(crate) sessions: Option<std::os::fd::OwnedFd>,
}

/// The cluster node's ends of the sockets that connect it to its helper threads, such as the VIP agent.
#[derive(Default)]
pub(crate) struct HelperHandles {
    pub(crate) groups: Vec<GroupHandles>,
    pub(crate) watch: Option<Watch>,
    pub(crate) routes: Option<RouteClient>,
    pub(crate) inspection: Option<super::inspection::Inspection>,
}
