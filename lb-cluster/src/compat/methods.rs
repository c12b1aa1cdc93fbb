//! The former names of methods.

#[doc(hidden)]
impl crate::events::Events {
    #[deprecated(since = "0.4.0", note = "renamed to `record`")]
    pub fn tell(&self, severity: lb_core::process::Severity, text: String) {
        self.record(severity, text)
    }
}

#[doc(hidden)]
impl crate::files::Files {
    #[deprecated(since = "0.4.0", note = "renamed to `enable`")]
    pub fn employ(&self, writer: crate::files::writer::ConfigWriter) {
        self.enable(writer)
    }
}

#[doc(hidden)]
impl crate::files::config_file::ConfigFile {
    #[deprecated(since = "0.4.0", note = "renamed to `status`")]
    pub fn standing(&self) -> Result<crate::files::Standing, String> {
        self.status()
    }

    #[deprecated(since = "0.4.0", note = "renamed to `check_replaceable`")]
    pub fn rehearse(&self) -> Result<(), String> {
        self.check_replaceable()
    }
}

#[doc(hidden)]
impl crate::files::Register {
    #[deprecated(since = "0.4.0", note = "renamed to `rolled_back`")]
    pub fn taken_back(&self, why: &str) -> Self {
        self.rolled_back(why)
    }
}

#[doc(hidden)]
impl crate::files::writer::ConfigWriter {
    #[deprecated(since = "0.4.0", note = "renamed to `request`")]
    pub fn ask(&self, order: &crate::files::writer::Order) -> Result<crate::files::writer::Report, String> {
        self.request(order)
    }
}

#[doc(hidden)]
impl crate::health::Health {
    #[deprecated(since = "0.4.0", note = "renamed to `server_states`")]
    pub fn shown(&self) -> crate::health::Shown {
        self.server_states()
    }

    #[deprecated(since = "0.4.0", note = "renamed to `summary`")]
    pub fn tally(&self) -> crate::health::policy::snapshot::Tally {
        self.summary()
    }
}

#[doc(hidden)]
impl crate::messages::health::View {
    #[deprecated(since = "0.4.0", note = "renamed to `confirmed_state`")]
    pub fn is_sure(&self) -> Option<bool> {
        self.confirmed_state()
    }
}

#[doc(hidden)]
impl crate::notify::Sender {
    #[deprecated(since = "0.4.0", note = "renamed to `notify`")]
    pub fn tell(&self, notice: crate::notify::Notice) {
        self.notify(notice)
    }
}

#[doc(hidden)]
impl crate::raft::Line {
    #[deprecated(since = "0.4.0", note = "renamed to `exchange_health`")]
    pub async fn confer(
        &mut self,
        frame: crate::messages::health::Frame,
        limit: std::time::Duration,
    ) -> Result<crate::messages::health::Frame, crate::raft::Error> {
        self.exchange_health(frame, limit).await
    }
}

#[doc(hidden)]
impl crate::raft::Node {
    #[deprecated(since = "0.4.0", note = "renamed to `last_leader_contact`")]
    pub fn leader_heard(&self) -> Option<std::time::Instant> {
        self.last_leader_contact()
    }

    #[deprecated(since = "0.4.0", note = "renamed to `pause_heartbeats`")]
    pub fn rest(&self, paused: bool) {
        self.pause_heartbeats(paused)
    }

    #[deprecated(since = "0.4.0", note = "renamed to `preemptions`")]
    pub fn yields(&self) -> u32 {
        self.preemptions()
    }

    #[deprecated(since = "0.4.0", note = "renamed to `commit`")]
    pub async fn agree(
        &self,
        decision: crate::state::Decision,
        deadline: std::time::Instant,
    ) -> Result<(u64, crate::state::Outcome), crate::raft::Undecided> {
        self.commit(decision, deadline).await
    }

    #[deprecated(since = "0.4.0", note = "renamed to `read_index`")]
    pub async fn read_place(&self, deadline: std::time::Instant) -> Result<u64, String> {
        self.read_index(deadline).await
    }
}

#[doc(hidden)]
impl crate::raft::Undecided {
    #[deprecated(since = "0.4.0", note = "renamed to `reason`")]
    pub fn why(self) -> String {
        self.reason()
    }
}

#[doc(hidden)]
impl crate::state::State {
    #[deprecated(since = "0.4.0", note = "renamed to `preemptions`")]
    pub fn yields(&self) -> u32 {
        self.preemptions()
    }

    #[deprecated(since = "0.4.0", note = "renamed to `audit_history`")]
    pub fn told(&self) -> impl Iterator<Item = &crate::state::ChangeRecord> {
        self.audit_history()
    }
}

#[doc(hidden)]
impl crate::store::Error {
    #[deprecated(since = "0.4.0", note = "renamed to `is_out_of_space`")]
    pub fn is_for_want_of_room(&self) -> bool {
        self.is_out_of_space()
    }
}

#[doc(hidden)]
impl crate::track::Watch {
    #[deprecated(since = "0.4.0", note = "renamed to `is_passing`")]
    pub fn is_well(&mut self) -> bool {
        self.is_passing()
    }
}

#[doc(hidden)]
impl crate::transport::Identity {
    #[deprecated(since = "0.4.0", note = "renamed to `authenticates`")]
    pub fn is_of(&self, name: &str) -> bool {
        self.authenticates(name)
    }
}

#[doc(hidden)]
impl crate::transport::Roster {
    #[deprecated(since = "0.4.0", note = "renamed to `set_reported`")]
    pub fn vouch(&self, vouched: Vec<crate::state::Member>) {
        self.set_reported(vouched)
    }
}

#[doc(hidden)]
impl<K: crate::vip::kernel::Kernel> crate::vip::agent::VipAgent<K> {
    #[deprecated(since = "0.4.0", note = "renamed to `handle_events`")]
    pub fn hear(&mut self, told: crate::vip::kernel::KernelEvents) {
        self.handle_events(told)
    }
}

#[doc(hidden)]
impl crate::vip::kernel::Linux {
    #[deprecated(since = "0.4.0", note = "renamed to `take_events`")]
    pub fn told(&mut self) -> crate::vip::kernel::KernelEvents {
        self.take_events()
    }
}

#[doc(hidden)]
impl crate::vip::Preference {
    #[deprecated(since = "0.4.0", note = "renamed to `reset`")]
    pub fn rest(&mut self) {
        self.reset()
    }
}
