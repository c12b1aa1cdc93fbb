//! The hashes with which releases up to 0.8 have stored commands. They serve to import such a journal, and to add to it
//! while a node of 0.8 is a member.
//!
//! Each command has a *base*: a hash of the configured value at the time of the command. For example, `set weight b/s 50`
//! on a line with `weight 10` has the hash of 10 as its base, and is in force while the line has that weight.

use super::{find, find_list};
use crate::model::plan::Plan;
use crate::model::server::Server;
use haproxy_cfg_parser::pinned;
use lb_wire::change::Change;

/// Maximum difference between two values of the automatic `maxconn` that count as the same setting.
const MAX_AUTOMATIC_DRIFT: u32 = 1024;

/// The link between a [`Change`] and the configured value that it overrides.
pub trait ChangeBase {
    /// Returns a hash of the configured value that this change overrides, such as the `weight` on a `server`
    /// line. Returns 0 if it overrides none. A different hash after a reload means that the value was edited
    /// in the file.
    fn base(&self, plan: &Plan) -> u64;

    /// Returns whether the configured value is unchanged since `stored_base` was recorded as this change's
    /// [`Self::base`], possibly by an older release of lb. Also returns true if the stored or the current base is 0,
    /// where that means that the change overrides no configured value.
    fn matches_base(&self, plan: &Plan, stored_base: u64) -> bool;

    /// Returns the base that releases up to 0.3 compute for an edit of a pattern list, or `None` for other changes.
    fn former_base(&self, plan: &Plan) -> Option<u64>;

    /// Returns true if the change forces a server up or down, and that server has health or agent checks.
    /// Such a change is temporary, because later check results override it.
    fn is_transient(&self, plan: &Plan) -> bool;
}

impl ChangeBase for Change {
    fn base(&self, plan: &Plan) -> u64 {
        let server = self.server().and_then(|(backend, server)| find(plan, backend, server).ok());
        base_for_server(self, plan, server.as_deref())
    }

    fn matches_base(&self, plan: &Plan, stored_base: u64) -> bool {
        // Every release stores a flag instead of a hash for this change, so 0 is a value too: no `be-unpublished`.
        if let Self::Publish { backend, .. } = self
            && plan.backends.find(backend).is_some()
        {
            return self.base(plan) == stored_base;
        }
        if stored_base == 0 || [0, stored_base].contains(&self.base(plan)) {
            return true;
        }

        // The hashes differ. That is not an edit if an older release hashed the same value differently, or if lb
        // computes the value itself.
        match self {
            Self::DeleteServer { backend, server } => find(plan, backend, server)
                .is_ok_and(|server| pinned::former_hashes(&server.config).contains(&stored_base)),
            Self::GlobalMaxconn { maxconn } => {
                // The stored limit stays valid if only the automatic `maxconn` has drifted, and the limit still fits.
                *maxconn <= plan.maxconn.saturating_add(plan.maxconn_reserve)
                    && is_hash_of_automatic_maxconn(plan, stored_base)
            }
            Self::FrontendMaxconn { frontend, .. } => {
                plan.sections_named(frontend).any(|proxy| proxy.kind.is_frontend() && proxy.maxconn.is_none())
                    && is_hash_of_automatic_maxconn(plan, stored_base)
            }
            _ => self.former_base(plan) == Some(stored_base),
        }
    }

    fn former_base(&self, plan: &Plan) -> Option<u64> {
        let Self::Patterns { list, .. } = self else { return None };
        let list = find_list(plan, list).ok()?;
        let (_, _, content_hash) = list.origin();
        Some(list.former_hash.get().copied().unwrap_or(content_hash))
    }

    fn is_transient(&self, plan: &Plan) -> bool {
        if !matches!(self, Self::Health { .. } | Self::Agent { .. }) {
            return false;
        }
        let Some((backend, server)) = self.server() else { return false };
        find(plan, backend, server).is_ok_and(|server| server.check.is_some() || server.agent.is_some())
    }
}

fn base_for_server(change: &Change, plan: &Plan, server: Option<&Server>) -> u64 {
    let hash_server_setting = |read: fn(&Server) -> u64| server.map_or(0, read);
    match change {
        Change::Weight { .. } => hash_server_setting(|server| pinned::hash(&server.config.weight)),
        Change::State { .. } => hash_server_setting(|server| pinned::hash(&server.config.disabled)),
        Change::ServerMaxconn { .. } => {
            hash_server_setting(|server| pinned::hash(&(server.config.maxconn, server.config.minconn)))
        }
        Change::Address { .. } | Change::Fqdn { .. } => {
            hash_server_setting(|server| pinned::hash(&server.config.address))
        }
        Change::Checks { agent: false, .. } => {
            hash_server_setting(|server| pinned::hash(&server.config.check.enabled))
        }
        Change::Encryption { .. } => hash_server_setting(|server| pinned::hash(&server.config.ssl)),
        // The address, port or `agent-send` string of a check.
        Change::Aim { .. } => hash_server_setting(|server| pinned::hash(&server.config.check)),
        // `del server` overrides the whole `server` line, so hash all of it. A server added at runtime
        // has no such line, so use 0.
        Change::DeleteServer { .. } => {
            hash_server_setting(|server| if server.dynamic { 0 } else { pinned::hash(&server.config) })
        }
        Change::FrontendMaxconn { frontend, .. } => {
            plan.frontend_named(frontend).map_or(0, |frontend| pinned::hash(&frontend.maxconn))
        }
        Change::GlobalMaxconn { .. } => pinned::hash(&plan.maxconn),
        Change::Patterns { list, .. } => find_list(plan, list).map_or(0, |list| plan.list_hash(list)),
        Change::Publish { backend, .. } => {
            let Some(backend) = plan.backends.find(backend) else { return 0 };
            u64::from(backend.extras.as_ref().is_some_and(|extras| extras.starts_unpublished))
        }
        // `enable agent` and `disable agent` have an effect only while the line has `agent-check`.
        Change::Checks { agent: true, .. } => 0,
        // Releases up to 0.6 compute 0 for these three, which matches every base.
        Change::RateLimit { sessions: false, .. } => pinned::hash(&plan.connection_rate.configured()),
        Change::RateLimit { sessions: true, .. } => pinned::hash(&plan.session_rate.configured()),
        Change::Variable { name, .. } => plan.variables.hash_of(&plan.config, name),
        // These override no configured value, or are never stored.
        Change::Health { .. }
        | Change::Agent { .. }
        | Change::AddServer { .. }
        | Change::Frontend { .. }
        | Change::AddBackend { .. }
        | Change::DeleteBackend { .. }
        | Change::Tls(_)
        | Change::Timer(_)
        | Change::Expiry(_)
        | Change::ClearServer { .. }
        | Change::ClearCounters { .. } => 0,
    }
}

/// Returns whether the global `maxconn` is automatic, and `stored_base` is the hash of a value close to it.
///
/// The automatic value varies with the file descriptors that a release reserves for threads, listeners and checks. A
/// distant value is more likely to come from a `maxconn` line that has been removed. A hash cannot be reversed, so each
/// nearby value is hashed and compared. Releases up to 0.4 did not subtract `maxconn_reserve`, so the values near their
/// result are tried too.
fn is_hash_of_automatic_maxconn(plan: &Plan, stored_base: u64) -> bool {
    let is_near = |center: u32| {
        // Allow at most about 6%, because `MAX_AUTOMATIC_DRIFT` would make all small limits count as near.
        let drift = MAX_AUTOMATIC_DRIFT.min(center / 16);
        (center - drift..=center.saturating_add(drift)).any(|maxconn| pinned::hash(&maxconn) == stored_base)
    };
    plan.config.global.maxconn.is_none()
        && (is_near(plan.maxconn) || is_near(plan.maxconn.saturating_add(plan.maxconn_reserve)))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::ChangeBase;
    use crate::testing::plan;
    use lb_wire::change::{Change, Value};

    /// Returns whether `change` stays in force when the lines of `global` change from `old` to `new`.
    fn outlasts(change: &Change, old: &str, new: &str) -> bool {
        let load = |lines: &str| plan(&format!("global\n{lines}\nbackend b\n"), None).unwrap();
        change.matches_base(&load(new), change.base(&load(old)))
    }

    #[test]
    fn editing_a_rate_limit_ends_its_stored_command() {
        for (sessions, own, other) in
            [(false, "maxconnrate", "maxsessrate"), (true, "maxsessrate", "maxconnrate")]
        {
            let change = Change::RateLimit { sessions, max: 900 };
            let line = format!("{own} 100");
            assert!(outlasts(&change, &line, &format!("{line}\n{other} 5")));
            assert!(!outlasts(&change, &line, &format!("{own} 5")));
            assert!(!outlasts(&change, "", &line));
            assert!(!outlasts(&change, &line, ""));
        }
    }

    #[test]
    fn editing_what_a_variable_is_set_from_ends_its_stored_command() {
        let change = Change::Variable { name: "proc.limit".into(), value: Value::Int(900) };
        let lines = "setenv LB_TEST_EXTRA 7
            set-var proc.unrelated int(1)
            set-var proc.start int(2)
            set-var proc.extra env(LB_TEST_EXTRA)
            set-var proc.limit var(proc.start),add(3),add(proc.extra)";
        assert!(outlasts(&change, lines, &lines.replace("int(1)", "int(0)")));
        for (old, new) in [("add(3)", "add(0)"), ("int(2)", "int(0)"), ("EXTRA 7", "EXTRA 0")] {
            assert!(!outlasts(&change, lines, &lines.replace(old, new)), "{old}");
        }
        assert!(!outlasts(&change, "", lines));
        assert!(!outlasts(&change, lines, ""));
    }

    #[test]
    fn adding_or_removing_be_unpublished_ends_a_stored_command() {
        let published = plan("backend b\n", None).unwrap();
        let unpublished = plan("backend b\n be-unpublished\n", None).unwrap();
        let change = Change::Publish { backend: "b".into(), published: true };

        // Released versions have stored these values.
        assert_eq!(change.base(&published), 0);
        assert_eq!(change.base(&unpublished), 1);

        assert!(change.matches_base(&published, 0));
        assert!(change.matches_base(&unpublished, 1));
        assert!(!change.matches_base(&unpublished, 0));
        assert!(!change.matches_base(&published, 1));
    }
}
