//! Keeps another spelling from reaching a refusing backend's servers through an open backend.
//!
//! Routes follow the sent form. A second pass then judges each `use_backend` line that leads to such a backend like a
//! refusing rule, and every other line like an exempting one. A path with a `..` segment can leave any prefix, so it
//! is refused if a line matches it.

use super::{Forms, Inputs, Reading};
use crate::base::access::{self, Analysis, Reads, Refusal, normal_form};
use crate::base::pattern::MapView;
use crate::model::acl::selector::{self, Walk};
use crate::model::acl::{Bounds, Outcome, Truth};
use crate::model::exchange::Exchange;
use crate::model::log::{Format, LEVEL_NOTICE};
use crate::model::plan::Context;
use crate::model::proxy::{Backend, Frontend, Switch, SwitchTarget};
use crate::model::rule::{Kind, Reply};
use haproxy_cfg_parser::model::{self, FormatPart};
use lb_wire::net::ServerAddress;
use std::collections::HashSet;
use std::sync::Arc;

/// What the `use_backend` lines of a frontend read.
#[derive(Debug)]
pub struct RouteGuard {
    inputs: Inputs,
    /// Whether the frontend can select a refusing backend. Otherwise only ambiguous paths need the second pass.
    has_refusing_backend: bool,
    /// Whether a backend's name is computed from the path.
    names_read_path: bool,
}

/// The result of the second pass.
pub(crate) enum Detour {
    /// The request keeps the backend of its sent form.
    None,
    /// The request is refused, because its route depends on something that cannot be judged.
    Refused(Reply),
    /// The normal form selects this backend.
    Backend(Arc<Backend>),
}

impl RouteGuard {
    /// `switching` holds the compiled `use_backend` lines of `proxy`, and `text_maps` the maps in which their names
    /// look up a path or host.
    pub(crate) fn new(
        proxy: &model::Proxy,
        switching: &[Switch],
        text_maps: &[Arc<MapView>],
        context: &Context<'_>,
    ) -> Option<Box<Self>> {
        let refuses =
            |backend: &model::Proxy| backend.kind.is_backend() && Refusal::of(backend) != Refusal::Never;
        let may_refuse = |name: Option<&str>| match name {
            Some(name) => context.has_proxy(name, refuses),
            None => context.config.proxies.iter().any(refuses),
        };
        if switching.is_empty() || access::is_literal(proxy) {
            return None;
        }

        let has_refusing_backend = Analysis::can_select(proxy, may_refuse);
        let mut inputs = Inputs::default();
        for switch in switching {
            let bounds = match &switch.target {
                _ if !has_refusing_backend => Bounds::NONE,
                SwitchTarget::Fixed(_, name) if !may_refuse(Some(name)) => Bounds::LOWEST,
                _ => Bounds::BOTH,
            };
            if let Some(condition) = &switch.condition {
                condition.prepare(bounds, &mut inputs);
            }
        }
        if has_refusing_backend {
            inputs.add_maps(text_maps);
        }
        let mut names = Reads::NOTHING;
        for part in proxy.use_backend.iter().flat_map(|rule| &rule.target.parts) {
            if let FormatPart::Expr { expr, .. } = part {
                names |= context.reads(expr, false);
            }
        }
        let names_read_path = names.has(Reads::PATH | Reads::STORED_PATH);
        inputs.reads |= names & !Reads::DOCUMENT;
        if inputs.reads.has(Reads::STORED_PATH) {
            inputs.reads |= Reads::PATH;
        }
        if !has_refusing_backend {
            inputs.reads = inputs.reads & Reads::PATH;
        }
        inputs
            .reads
            .has(Reads::CHECKED)
            .then(|| Box::new(Self { inputs, has_refusing_backend, names_read_path }))
    }

    /// Runs the second pass for a request whose sent form has `selected` a backend.
    #[inline]
    pub(crate) fn detour(&self, frontend: &Frontend, selected: &Backend, exchange: &mut Exchange) -> Detour {
        let mut forms = Forms::default();
        let is_irrelevant = if self.has_refusing_backend {
            self.inputs.is_plain(&mut forms, exchange)
        } else {
            let path = exchange.request.path();
            normal_form::is_plain_path(path) || !normal_form::is_ambiguous(path)
        };
        if is_irrelevant {
            return Detour::None;
        }
        Pass {
            frontend,
            selected,
            reads: self.inputs.reads,
            names_read_path: self.names_read_path,
            is_routed_by_path: false,
            forms,
        }
        .run(exchange)
    }
}

struct Pass<'a> {
    frontend: &'a Frontend,
    selected: &'a Backend,
    reads: Reads,
    names_read_path: bool,
    /// Whether a match of the path has had a part in the route.
    is_routed_by_path: bool,
    forms: Forms,
}

impl Pass<'_> {
    #[cold]
    fn run(&mut self, exchange: &mut Exchange) -> Detour {
        if self.selected.rules_for(self.frontend).refusal == Refusal::Always {
            return Detour::None;
        }

        // A trace shows this pass only if it decides.
        let recorded = exchange.recorder.as_ref().map_or(0, |recorder| recorder.lock().steps.len());
        let found = self.find(exchange);
        if let Some(recorder) = &exchange.recorder {
            let mut recording = recorder.lock();
            let last = recording.steps.drain(recorded..).next_back();
            recording.steps.extend(last.filter(|step| found.is_some() && step.matched));
        }

        let unknown = self.forms.read_unknown;
        let has_left_route =
            self.is_routed_by_path && self.forms.unknown(self.reads, exchange).has(Reads::PATH);
        if (has_left_route || (found.is_some() && unknown != Reads::NOTHING))
            && let Some(place) =
                self.frontend.switch_places.get(found.as_ref().map_or(0, |(position, _)| *position))
        {
            let unknown = if has_left_route { Reads::PATH } else { unknown };
            return Detour::Refused(exchange.refuse_unknown(unknown, Kind::HttpRequest, place));
        }

        let Some((position, backend)) = found else { return Detour::None };
        if let Some(place) = self.frontend.switch_places.get(position) {
            let name = &backend.name;
            let cause = format_args!("because the rule at {place} matches its normal form");
            exchange.report(LEVEL_NOTICE, format_args!("applied backend {name} to a request, {cause}."));
        }
        Detour::Backend(backend)
    }

    /// Returns the bypassed backend that the request's worst reading selects, with the position of its line.
    fn find(&mut self, exchange: &mut Exchange) -> Option<(usize, Arc<Backend>)> {
        let frontend = self.frontend;
        let selector = frontend.switch_selector.as_deref();
        let count = frontend.switching.len();
        let mut walk = Walk::default();
        if let Some(selector) = selector {
            selector.find_in_all_readings(self.reads, &mut walk, &mut self.forms, exchange);
        }

        let mut next = 0;
        while let Some(position) = selector::next(selector, next, count, &mut walk, exchange) {
            next = position + 1;
            let switch = frontend.switching.get(position)?;
            let truth = match &switch.condition {
                // The first pass has evaluated the condition, and its side effects must not be repeated.
                Some(condition) if !condition.is_pure() => Truth::certain(
                    matches!(&switch.target, SwitchTarget::Fixed(_, name) if *name == self.selected.name),
                ),
                Some(condition) => {
                    let may_refuse = match &switch.target {
                        SwitchTarget::Fixed(backend, _) => {
                            backend.get().is_some_and(|backend| self.refuses(backend))
                        }
                        SwitchTarget::Computed(_) => true,
                    };
                    let bounds = if may_refuse { Bounds::BOTH } else { Bounds::LOWEST };
                    condition.judge(bounds, false, &mut self.forms, exchange)
                }
                None => Truth::HOLDS,
            };
            let has_matched_path = std::mem::take(&mut self.forms.has_matched_path);
            if truth.highest != Outcome::Holds {
                continue;
            }
            self.is_routed_by_path |= has_matched_path;

            let mut targets = match &switch.target {
                SwitchTarget::Fixed(backend, _) => backend.get().cloned().into_iter().collect(),
                SwitchTarget::Computed(format) => self.computed_targets(format, exchange),
            };
            targets.retain(|backend| frontend.may_select(backend, exchange));
            if let Some(backend) = targets.iter().find(|backend| self.is_bypassed(backend)) {
                return Some((position, Arc::clone(backend)));
            }
            if truth.lowest == Outcome::Holds && !targets.is_empty() {
                return None;
            }
        }

        let default = frontend.default_backend.get()?;
        (frontend.may_select(default, exchange) && self.is_bypassed(default))
            .then(|| (count, Arc::clone(default)))
    }

    /// Returns the backends that a computed name selects in any reading.
    fn computed_targets(&mut self, format: &Format, exchange: &mut Exchange) -> Vec<Arc<Backend>> {
        let name = |exchange: &mut Exchange| format.text(exchange);
        let mut names = vec![exchange.with_sent_values(name)];
        let mut readings = self.forms.readings(self.reads, exchange);
        // The sent spelling finds other keys in a map if case is ignored.
        if !readings.contains(&Reading::Spelled) {
            readings.push(Reading::Spelled);
        }
        for reading in readings {
            names.push(self.forms.read(reading, self.reads, exchange, name));
        }
        for doubt in exchange.doubts() {
            names.push(exchange.with_doubt(doubt, name));
        }

        let frontend = self.frontend;
        let find = |name: &Vec<u8>| frontend.backends.get()?.find(&String::from_utf8_lossy(name));
        // As in the first pass, an unknown name selects the default backend. The normal form only adds names.
        let sent = names.first().and_then(find);
        if self.names_read_path && self.forms.unknown(self.reads, exchange).has(Reads::PATH) {
            let is_bypassed = |backend: &Arc<Backend>| self.is_bypassed(backend);
            let bypasses_any =
                self.frontend.backends.get().is_some_and(|all| all.load().iter().any(is_bypassed));
            self.is_routed_by_path |= sent.is_some() || bypasses_any;
        }
        let sent = sent.or_else(|| self.frontend.default_backend.get().cloned());
        sent.into_iter().chain(names.iter().skip(1).filter_map(find)).collect()
    }

    fn refuses(&self, backend: &Backend) -> bool {
        backend.id != self.selected.id && backend.rules_for(self.frontend).refusal != Refusal::Never
    }

    /// Returns whether the selected backend gives access to what `backend` refuses.
    fn is_bypassed(&self, backend: &Backend) -> bool {
        if !self.refuses(backend) {
            return false;
        }
        if backend.rules_for(self.frontend).refusal == Refusal::Always {
            return true;
        }
        let addresses: HashSet<_> = backend.servers.load().iter().map(|server| server.address()).collect();
        let is_known = |address: &ServerAddress| {
            !matches!(address, ServerAddress::Unresolved(_) | ServerAddress::Reversed)
        };
        let own = self.selected.servers.load();
        own.iter()
            .map(|server| server.address())
            .any(|address| is_known(&address) && addresses.contains(&address))
    }
}
