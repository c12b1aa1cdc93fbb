//! Implements `Host`, the trait that lets a module's background task change the running proxy, for example to
//! edit a map or replace a certificate.

use crate::admin::console::ProcessConsole;
use crate::admin::{Context, remote};
use lb_proxy::change::{ActivePlan, ApplyChange, Authority, COMMIT_TIMEOUT, Request};
use lb_proxy::compile::Plan;
use lb_proxy::model::module::scripted::Console;
use lb_proxy::model::module::{EngineStates, Host, LocalFuture};
use lb_wire::change::tls::{Edit, Kind, Secret};
use lb_wire::change::{Change, PatternEdit, Requester};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

#[derive(Clone)]
pub(super) struct EngineHost {
    pub(super) active_plan: Arc<ActivePlan>,
    pub(super) authority: Arc<dyn Authority>,
    pub(super) admin: Weak<Context>,
}

impl Host for EngineHost {
    fn plan(&self) -> Arc<Plan> {
        self.active_plan.plan()
    }

    fn with_plan(&self, change: &mut dyn FnMut(&Plan)) {
        self.active_plan.with(change);
    }

    fn is_leader(&self) -> bool {
        !self.authority.is_shared() || lb_proxy::model::written::is_leader()
    }

    fn may_order_certificates(&self) -> bool {
        // Besides the leader, a node that holds the VIP may order, because the ACME challenges arrive there.
        let permit = &self.active_plan.plan().permit;
        self.is_leader() || permit.is_accepting() && !permit.is_draining()
    }

    fn edit_map(
        &self,
        requester: &str,
        map: String,
        key: String,
        value: Option<String>,
    ) -> LocalFuture<Result<(), String>> {
        let edit = match value {
            Some(value) => PatternEdit::Add { version: None, entries: vec![(key, Some(value))] },
            None => PatternEdit::Delete { key },
        };
        let Self { active_plan, authority, .. } = self.clone();
        let by = Requester { socket: requester.into(), ..Requester::default() };
        Box::pin(async move {
            let changes = [Change::Patterns { list: map, edit }];
            let request = Request {
                changes: &changes,
                ends_at: None,
                is_purge: false,
                by: &by,
                deadline: Instant::now() + COMMIT_TIMEOUT,
            };
            authority.commit(&active_plan, request).await.map_err(|error| error.to_string())
        })
    }

    fn wait_for_peers(&self, limit: Duration) -> LocalFuture {
        let peers = self.authority.peers();
        Box::pin(async move {
            if let Some(peers) = peers {
                remote::wait_until_current(&peers, limit).await;
            }
        })
    }

    fn engine_states(&self) -> Arc<EngineStates> {
        self.active_plan.engine_states()
    }

    fn console(&self) -> Arc<dyn Console> {
        Arc::new(ProcessConsole(self.admin.clone()))
    }

    fn replace_certificate(&self, name: String, pem: String) -> Result<(), String> {
        let change = Change::Tls(Edit::Replace(name.clone(), Secret(pem)));
        self.active_plan.with(|plan| {
            change.apply(plan)?;
            let copies = plan.store.copies(&Edit::Commit(Kind::Certificate, name));
            self.authority.spread(&self.active_plan, plan, copies);
            Ok(())
        })
    }
}
