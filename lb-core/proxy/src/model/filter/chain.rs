//! The chain of filters attached to one exchange, and the methods that invoke their callbacks.
//!
//! An exchange without filters allocates no chain, so each of these methods costs only a null check.
//!
//! The chain has one `Slot` per filter. *Implicit* filters, which an action has added without a `filter` line, come
//! first. The frontend's filters follow as one *group*, and the backend's as another. A response passes the groups in
//! reverse, and `filter-sequence` reorders the calls within a group. The chain also stores rarely used state of the
//! exchange, to keep `Exchange` itself small.

use super::deferred::Deferred;
use super::suspend::Pending;
use super::{
    Access, Checkpoint, FilterEntry, FilterId, FilterState, Fork, LocalResponse, Pipeline, Positions,
    Routing, ServerOutcome, Side,
};
use crate::model::exchange::Exchange;
use crate::model::rule::Verdict;
use haproxy_cfg_parser::model::{OtelEvent as Event, OtelSide};
use smallvec::SmallVec;
use std::any::Any;
use std::fmt;
use std::sync::Arc;
use std::task::Context;
use std::time::Instant;

/// The filters of one exchange, in the order in which they run.
#[derive(Default)]
pub(crate) struct Chain {
    slots: SmallVec<[Slot; 3]>,
    /// Whether a `filter-sequence` line applies, so that the order of `slots` is not the order of the calls.
    is_sequenced: bool,
    /// Number of groups, that is, of proxies whose filters have been attached.
    group_count: u8,
    /// Whether any filter in the chain needs `on_event` and `poll_idle` calls.
    has_observers: bool,
    /// Whether the filters have been notified of the server connection. A retry does not notify them again.
    is_connected: bool,
    /// Whether the filters have received `on_end`.
    has_ended: bool,
    /// During the `on_head` calls, whether an earlier filter has requested [`Access::Rewrite`] for the body.
    is_rewritten: bool,
    /// Whether any filter in the chain needs `on_checkpoint` calls.
    has_checkpoints: bool,
    /// The checkpoint and the filter at which `pass_checkpoint` last stopped, and resumes after a wait.
    waiting: Option<(Checkpoint, FilterId)>,
    /// The asynchronous operation that the suspended exchange waits for.
    pub(super) pending: Option<Pending>,
    pub(super) trailer_filter: Option<super::TrailerFilter>,
    /// The trailers of the response that a filter generates, as HTTP/1 lines.
    pub(super) local_trailers: Option<Arc<[u8]>>,
    /// Whether the current message has arrived completely. `None` until `Exchange::track_bodies` is called.
    pub(crate) has_whole_body: Option<bool>,
    /// The reply or rejection that ends the exchange if a filter aborts a body.
    pub(super) abort_verdict: Option<Box<Verdict>>,
    /// The background request that a filter has requested, until it is started.
    fork: Option<Box<Fork>>,
    /// The filter that stands in for the server.
    pub(super) deferred: Option<Deferred>,
}

type FilterIds = SmallVec<[FilterId; 4]>;

struct Slot {
    id: FilterId,
    /// Whether the state was set by an action, without a `filter` line.
    is_implicit: bool,
    /// The number of the filter's group, starting at 1, or 0 for an implicit filter.
    group: u8,
    /// The filter's positions within its group, from `filter-sequence`.
    positions: Positions,
    /// The filter's state for this exchange. `None` if the filter does not apply to the exchange. Also `None`
    /// during a callback, which temporarily moves the state out.
    state: Option<Box<dyn FilterState>>,
}

/// The positions of a filter to which no `filter-sequence` applies.
const UNSEQUENCED: Positions = Positions { request: Some(0), response: Some(0) };

impl fmt::Debug for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.slots.iter().map(|slot| slot.id)).finish()
    }
}

impl Chain {
    fn slot(&mut self, id: FilterId) -> Option<&mut Slot> {
        self.slots.iter_mut().find(|slot| slot.id == id)
    }

    /// Sets the state of the filter `id`. Adds the filter as an implicit one if it has no slot yet.
    pub(crate) fn set(&mut self, id: FilterId, state: Box<dyn FilterState>) {
        self.has_observers |= state.observes_events();
        self.has_checkpoints |= state.uses_checkpoints();
        match self.slot(id) {
            Some(slot) => slot.state = Some(state),
            None => {
                let slot =
                    Slot { id, is_implicit: true, group: 0, positions: UNSEQUENCED, state: Some(state) };
                // Implicit filters go first. The chain is usually empty, and `push` is then cheaper than `insert`.
                if self.slots.is_empty() { self.slots.push(slot) } else { self.slots.insert(0, slot) }
            }
        }
    }

    /// Drops the `ids` that `filter-sequence` disables for `side`, and sorts the rest into the order of their calls.
    /// Implicit filters go last if `implicit_last` is true, and first otherwise.
    #[cold]
    fn apply_sequence(&self, side: Side, ids: &mut FilterIds, implicit_last: bool) {
        let rank = |id: &FilterId| {
            let slot = self.slots.iter().find(|slot| slot.id == *id)?;
            let position = slot.positions.get(side)?;
            let goes_last = slot.is_implicit == implicit_last;
            let group = if side == Side::Response { u8::MAX - slot.group } else { slot.group };
            Some((goes_last, group, position))
        };
        ids.retain(|id| rank(id).is_some());
        ids.sort_by_key(rank);
    }

    /// Called when a TCP session switches to HTTP. Drops each filter state whose `survives_upgrade` returns
    /// `false`.
    pub(crate) fn upgrade(&mut self) {
        for slot in &mut self.slots {
            if let Some(state) = &mut slot.state
                && !state.survives_upgrade()
            {
                slot.state = None;
            }
        }
    }
}

impl Exchange {
    /// Returns this exchange's filter states of type `T`. A state is skipped while one of its own callbacks
    /// is running.
    pub fn filter_states<T: FilterState>(&self) -> impl Iterator<Item = &T> + Clone {
        let slots: &[Slot] = match &self.filters {
            Some(chain) => &chain.slots,
            None => &[],
        };
        slots.iter().filter_map(|slot| {
            let state: &dyn Any = slot.state.as_deref()?;
            state.downcast_ref()
        })
    }

    /// Calls `call` with the state of the filter `id`. Returns `None` if there is no state of type `T`.
    pub fn with_filter_state<T: FilterState, R>(
        &mut self,
        id: FilterId,
        call: impl FnOnce(&mut T, &mut Self) -> R,
    ) -> Option<R> {
        let result = self.call_filter(id, |state, exchange| {
            let state: &mut dyn Any = state;
            Some(call(state.downcast_mut()?, exchange))
        });
        result.flatten()
    }

    /// Sets or replaces the state of the filter `id`.
    ///
    /// An action may use an `id` that has no `filter` line. Such a filter goes first in the chain, so it
    /// receives bodies before other filters change them. However, its [`FilterState::on_request`] runs last,
    /// so that other filters can deny the request before it responds.
    pub fn set_filter_state(&mut self, id: FilterId, state: Box<dyn FilterState>) {
        self.filters.get_or_insert_default().set(id, state);
    }

    /// Starts a background copy of this request, for example to refresh a cache entry. Only has an effect
    /// when called from [`FilterState::on_request`].
    ///
    /// The copy skips the `http-request` rules that have already run. Its response goes through the response
    /// rules and filters, is logged, and is then discarded. If the copy cannot start, `fork.state` is
    /// dropped.
    pub fn fork(&mut self, fork: Fork) {
        self.filters.get_or_insert_default().fork = Some(Box::new(fork));
    }

    pub(crate) fn take_fork(&mut self) -> Option<Box<Fork>> {
        self.filters.as_mut()?.fork.take()
    }

    /// Runs a callback of the filter `id`, if it has a state. The state is moved out of the chain meanwhile,
    /// so that the callback can borrow the whole exchange.
    pub(super) fn call_filter<R>(
        &mut self,
        id: FilterId,
        call: impl FnOnce(&mut dyn FilterState, &mut Self) -> R,
    ) -> Option<R> {
        let mut state = self.filters.as_mut()?.slot(id)?.state.take()?;
        let result = call(&mut *state, self);
        // Put the state back, unless the callback has set a new one.
        self.filters.as_mut()?.slot(id)?.state.get_or_insert(state);
        Some(result)
    }

    /// Returns the IDs of the filters that have a state, in the order of their calls for `side`. Callbacks
    /// without a direction go to all filters.
    pub(super) fn active_filters(&self, side: Option<Side>) -> FilterIds {
        let Some(chain) = &self.filters else { return FilterIds::new() };
        let mut ids = chain.slots.iter().filter(|slot| slot.state.is_some()).map(|slot| slot.id).collect();
        if let Some(side) = side
            && (chain.is_sequenced || (side == Side::Response && chain.group_count > 1))
        {
            chain.apply_sequence(side, &mut ids, false);
        }
        ids
    }

    /// Returns whether any filter needs an `on_request` call after a proxy's rules.
    #[inline]
    pub(crate) fn has_undeferred_filters(&self) -> bool {
        self.filters.as_ref().is_some_and(|chain| chain.slots.len() > usize::from(chain.deferred.is_some()))
    }

    /// Returns the IDs of the active filters in the order of their `on_request` calls. Filters with a
    /// `filter` line come first, then those added by an action. Omits the deferred filter.
    pub(crate) fn filters_in_request_order(&self) -> FilterIds {
        let Some(chain) = &self.filters else { return FilterIds::new() };
        let mut ids = FilterIds::new();
        for is_implicit in [false, true] {
            for slot in &chain.slots {
                if slot.is_implicit == is_implicit
                    && slot.state.is_some()
                    && Some(slot.id) != self.deferred_filter()
                {
                    ids.push(slot.id);
                }
            }
        }
        if chain.is_sequenced {
            chain.apply_sequence(Side::Request, &mut ids, true);
        }
        ids
    }

    #[inline(never)]
    fn call_filters(
        &mut self,
        side: Option<Side>,
        call: &mut dyn FnMut(FilterId, &mut dyn FilterState, &mut Self),
    ) {
        // A single filter, such as the cache, needs no list.
        if let Some(chain) = &self.filters
            && !chain.is_sequenced
            && let [Slot { id, .. }] = chain.slots[..]
        {
            self.call_filter(id, |state, exchange| call(id, state, exchange));
            return;
        }
        for id in self.active_filters(side) {
            self.call_filter(id, |state, exchange| call(id, state, exchange));
        }
    }

    /// Appends a proxy's filters to this exchange's chain. A filter that already has a state, from before a
    /// switch from TCP to HTTP, keeps that state.
    #[doc(hidden)]
    #[inline(never)]
    pub fn attach_filters(&mut self, filters: &[Arc<FilterEntry>]) {
        let group = self.filters.as_ref().map_or(0, |chain| chain.group_count).saturating_add(1);
        for FilterEntry { id, filter, positions, .. } in filters.iter().map(Arc::as_ref) {
            let chain = self.filters.get_or_insert_default();
            chain.group_count = group;
            chain.is_sequenced |= positions.is_some();
            let positions = positions.unwrap_or(UNSEQUENCED);
            match chain.slot(*id) {
                Some(Slot { state: Some(_), .. }) => continue,
                Some(_) => {}
                None => chain.slots.push(Slot { id: *id, is_implicit: false, group, positions, state: None }),
            }

            if let Some(mut state) = filter.attach(self) {
                for side in [Side::Request, Side::Response] {
                    if positions.get(side).is_none() {
                        state.on_omitted(side);
                    }
                }
                self.set_filter_state(*id, state);
            }
        }
    }

    /// Attaches the frontend's filters and notifies them that the exchange has started.
    #[inline]
    pub(crate) fn start_filters(&mut self, filters: &[Arc<FilterEntry>]) {
        if !filters.is_empty() {
            self.attach_filters(filters);
            self.fire(&[Event::StreamStart, Event::ClientSessionStart, Event::FrontendTcpRequest]);
        }
    }

    /// Attaches the filters of the selected backend, unless it is the same `listen` section as the frontend.
    #[inline]
    pub(crate) fn start_backend_filters(&mut self, backend_id: u32, filters: &[Arc<FilterEntry>]) {
        if self.filters.is_none() && filters.is_empty() {
            return;
        }
        if backend_id != self.frontend.id {
            self.fire(&[Event::BackendSet]);
            self.attach_filters(filters);
        }
        self.fire(&[Event::BackendTcpRequest]);
    }

    #[inline]
    fn has_observers(&self) -> bool {
        self.filters.as_ref().is_some_and(|chain| chain.has_observers)
    }

    #[inline]
    pub(crate) fn has_checkpoints(&self) -> bool {
        self.filters.as_ref().is_some_and(|chain| chain.has_checkpoints)
    }

    /// Calls [`FilterState::on_checkpoint`] until a filter returns a verdict. After a wait, the next call
    /// continues with the filter that waited.
    pub(crate) fn pass_checkpoint(&mut self, checkpoint: Checkpoint) -> Verdict {
        let waiting = self.filters.as_mut().and_then(|chain| chain.waiting.take());
        let resume_at = match waiting {
            Some((waiting_at, id)) if waiting_at == checkpoint => Some(id),
            _ => None,
        };
        let has_passed = |id: &FilterId| resume_at.is_some_and(|resume_at| resume_at != *id);

        let filters = self.active_filters(Some(checkpoint.side()));
        for id in filters.into_iter().skip_while(has_passed) {
            match self.call_filter(id, |state, exchange| state.on_checkpoint(checkpoint, exchange)) {
                None | Some(Verdict::Continue) => {}
                Some(verdict) => {
                    self.filters.get_or_insert_default().waiting = Some((checkpoint, id));
                    return verdict;
                }
            }
        }
        Verdict::Continue
    }

    /// Calls [`FilterState::on_event`] for each of `events`, on every filter that observes events.
    #[doc(hidden)]
    #[inline]
    pub fn fire(&mut self, events: &[Event]) {
        if self.has_observers() {
            self.fire_events(events);
        }
    }

    #[inline(never)]
    fn fire_events(&mut self, events: &[Event]) {
        for event in events {
            let side = match event.side() {
                OtelSide::Stream => None,
                OtelSide::Request => Some(Side::Request),
                OtelSide::Response => Some(Side::Response),
            };
            self.call_filters(side, &mut |_, state, exchange| {
                if state.observes_events() {
                    state.on_event(*event, exchange);
                }
            });
        }
    }

    /// Fires the events that precede the frontend's or backend's `http-request` rules.
    #[doc(hidden)]
    #[inline]
    pub fn fire_http_request(&mut self) {
        if self.has_observers() {
            self.fire_events(match self.backend {
                Some(_) => &[Event::BackendHttpRequest],
                None => &[Event::HttpWaitRequest, Event::HttpBodyRequest, Event::FrontendHttpRequest],
            });
        }
    }

    /// Notifies the filters that the server connection is established. Does so only once per exchange, even
    /// after a retry.
    #[doc(hidden)]
    #[inline]
    pub fn fire_server_connected(&mut self) {
        if let Some(chain) = &mut self.filters
            && !chain.is_connected
        {
            chain.is_connected = true;
            self.fire(&[Event::ServerSessionStart, Event::TcpResponse]);
        }
    }

    /// Lets the filters poll their timers while the exchange waits.
    #[inline]
    pub(crate) fn poll_filters(&mut self, cx: &mut Context<'_>, last_activity: Instant) {
        if self.has_observers() {
            self.call_filters(None, &mut |_, state, exchange| {
                if state.observes_events() {
                    state.poll_idle(cx, last_activity, exchange);
                }
            });
        }
    }

    /// Calls [`FilterState::on_request`] of the filter `id`.
    pub(crate) fn filter_request(&mut self, id: FilterId) -> Routing {
        self.call_filter(id, |state, exchange| state.on_request(exchange)).unwrap_or(Routing::Continue)
    }

    /// Returns whether a filter rejects the server's 304 response.
    #[cold]
    pub(crate) fn needs_full_response(&mut self) -> bool {
        for id in self.active_filters(Some(Side::Response)) {
            let rejects = self.call_filter(id, |state, exchange| state.needs_full_response(exchange));
            if rejects == Some(true) {
                return true;
            }
        }
        false
    }

    /// Reports the outcome of forwarding. Returns the first response that a filter substitutes.
    pub(crate) fn filter_outcome(&mut self, outcome: ServerOutcome) -> Option<LocalResponse> {
        for id in self.active_filters(Some(Side::Response)) {
            let substitute = self.call_filter(id, |state, exchange| state.on_server(outcome, exchange));
            if let Some(response) = substitute.flatten() {
                return Some(response);
            }
        }
        None
    }

    /// Passes a message head to the filters. Returns the pipeline of those that requested the body.
    pub(crate) fn filter_head(&mut self, side: Side) -> Option<Pipeline> {
        // The framing is restored afterwards, so that a filter cannot change where the message ends.
        let request_framing = self.request.framing;
        let response_framing = self.response.framing;
        let pipeline = self.build_pipeline(side, &|state, exchange| state.on_head(side, exchange));
        self.request.framing = request_framing;
        self.response.framing = response_framing;
        pipeline
    }

    /// Returns the pipeline of the filters that process one direction of a TCP session or tunnel.
    #[inline]
    pub(crate) fn filter_stream(&mut self, side: Side) -> Option<Pipeline> {
        if self.filters.is_some() {
            self.build_pipeline(side, &|state, exchange| state.on_stream(side, exchange))
        } else {
            None
        }
    }

    /// Calls `requested_access` for each filter, and returns the pipeline of those that need the data, if any do.
    fn build_pipeline(
        &mut self,
        side: Side,
        requested_access: &dyn Fn(&mut dyn FilterState, &mut Self) -> Access,
    ) -> Option<Pipeline> {
        let mut pipeline = None;
        self.call_filters(Some(side), &mut |id, state, exchange| {
            if let Some(chain) = &mut exchange.filters {
                chain.is_rewritten = pipeline.as_ref().is_some_and(Pipeline::rewrites);
            }
            match requested_access(state, exchange) {
                Access::None => {}
                access => pipeline.get_or_insert_with(|| Pipeline::new(side)).add(id, access),
            }
        });
        pipeline
    }

    /// Returns, during [`FilterState::on_head`], whether an earlier filter may change the length of the body.
    pub fn is_body_rewritten(&self) -> bool {
        self.filters.as_ref().is_some_and(|chain| chain.is_rewritten)
    }

    /// Reports the end of the exchange to the filters. Further calls do nothing.
    #[doc(hidden)]
    #[inline]
    pub fn end_filters(&mut self) {
        if let Some(chain) = &mut self.filters
            && !chain.has_ended
        {
            chain.has_ended = true;
            self.call_filters(None, &mut |_, state, exchange| state.on_end(exchange));
        }
    }
}
