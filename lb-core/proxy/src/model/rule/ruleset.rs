//! Rulesets and the verdicts that they produce.
//!
//! A ruleset, such as a frontend's `http-request` rules, runs in order until an action returns a verdict other than
//! [`Verdict::Continue`]. Actions never block. One that has to wait, such as `wait-for-body`, returns
//! [`Verdict::Wait`], and the caller later continues with [`Ruleset::resume`].
//!
//! Compilation adds two kinds of *implicit* rules. One waits for a password hash before the rule that needs it. The
//! other runs a *safeguard*: the part of an action that must take effect even if its rule is skipped.

use super::action;
use super::action::Action;
use super::error_reply;
use crate::base::access::{self, Reads};
use crate::base::http::message::Message;
use crate::base::sample::Place;
use crate::model::acl::selector::{self, Walk};
use crate::model::acl::{Condition, Outcome, Selector};
use crate::model::auth::credentials;
use crate::model::exchange::{Cause, Exchange, Phase};
use crate::model::guard::{Forms, Guard, Step};
use crate::model::plan::Context;
use crate::model::recorder::StandIns;
use crate::model::sample::VarKey;
use crate::model::service::Choice;
use haproxy_cfg_parser::model::rule::Kind;
use haproxy_cfg_parser::model::{self, ProxyKind};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Returns the processing stage at which a ruleset's expressions are evaluated. For `http-request`
/// rules, the stage depends on whether `section` is a frontend.
pub(super) fn evaluation_place(kind: Kind, section: Option<ProxyKind>) -> Place {
    match kind {
        Kind::TcpConnection => Place::TcpConnection,
        Kind::TcpSession => Place::TcpSession,
        Kind::TcpContent => Place::TcpRequest,
        Kind::TcpResponse => Place::TcpResponse,
        Kind::HttpRequest if section == Some(ProxyKind::Frontend) => Place::HttpRequestFrontend,
        Kind::HttpRequest => Place::HttpRequestBackend,
        Kind::HttpResponse | Kind::HttpAfterResponse => Place::HttpResponse,
    }
}

/// Result of running a rule or ruleset.
#[derive(Clone, Debug)]
pub enum Verdict {
    /// No rule ended the ruleset; processing continues.
    Continue,
    /// `allow` or `accept`: skip the remaining rules and continue processing.
    Accept,
    /// Send this response.
    Reply(Reply),
    /// `tarpit`: send this response after `timeout tarpit`.
    Tarpit(Reply),
    /// `use-service`: let this service produce the response.
    Service(Choice),
    /// `reject`: close the connection without a response.
    Reject,
    /// `close`: close the server connection, but still forward the data already received.
    Close,
    /// `silent-drop`: drop the connection without notifying the client. If that is impossible, send a TCP
    /// reset with a TTL so low that the packet expires before it reaches the client.
    SilentDrop {
        /// TTL of the reset packet (`rst-ttl`).
        ttl: u8,
    },
    /// `switch-mode http`: process the connection as HTTP.
    Http,
    /// Suspend the ruleset and resume it after this event.
    Wait(Wait),
}

/// Event that a suspended ruleset waits for.
#[derive(Clone, Copy, Debug)]
pub enum Wait {
    /// An action waits for an asynchronous operation. This is either the DNS query of `do-resolve`
    /// ([`Exchange::lookup`]) or an operation passed to [`Exchange::suspend`].
    Lookup,
    /// `pause` waits for this delay to elapse.
    Pause(Duration),
    /// `wait-for-body` waits for the whole body, or for a part of it.
    Body {
        /// Maximum time to wait.
        time: Duration,
        /// The rule's other arguments.
        options: BodyWait,
    },
}

/// The optional arguments of `wait-for-body`.
#[derive(Clone, Copy, Debug, Default)]
pub struct BodyWait {
    /// Number of bytes that ends the wait; 0 waits for the whole body. Its width keeps a [`Verdict`] small.
    pub(crate) at_least: u32,
    /// `no-fail`: after the timeout, the rules continue with the part that has arrived.
    pub(crate) survives_timeout: bool,
    /// `use-large-buffer`: rules see up to `tune.bufsize.large` bytes of the body.
    pub(crate) uses_large_buffer: bool,
}

/// A response produced by a rule, and how to report it in logs and statistics.
#[derive(Clone, Debug)]
pub struct Reply {
    /// Response to send.
    pub message: Arc<Message>,
    /// Whether the statistics count this response as a denial (`dreq`, `dresp`).
    pub denied: bool,
    /// First character of the termination state.
    pub cause: Cause,
    /// Second character of the termination state.
    pub phase: Phase,
}

impl Reply {
    /// Creates a denial, logged as `PR--` in request rules and `PH--` in response rules.
    pub fn denied(message: Arc<Message>, kind: Kind) -> Self {
        Self { message, denied: true, cause: Cause::Proxy, phase: reply_phase(kind) }
    }

    /// Creates a local response, logged as `LR--` in request rules and `LH--` in response rules.
    pub fn local(message: Arc<Message>, kind: Kind) -> Self {
        Self { message, denied: false, cause: Cause::Local, phase: reply_phase(kind) }
    }
}

/// Returns the phase in which a reply from a ruleset ends the exchange.
pub(crate) fn reply_phase(kind: Kind) -> Phase {
    if kind.is_response() { Phase::Headers } else { Phase::Request }
}

/// Takes the exchange's failure, and returns the verdict with which a ruleset refuses the request.
#[cold]
pub fn refuse(kind: Kind, rule: Option<&model::Place>, exchange: &mut Exchange) -> Verdict {
    exchange.take_failure(rule);
    match kind {
        Kind::HttpRequest | Kind::HttpResponse | Kind::HttpAfterResponse => {
            Verdict::Reply(Reply { denied: false, ..Reply::denied(error_reply(exchange, 500), kind) })
        }
        Kind::TcpConnection | Kind::TcpSession | Kind::TcpContent | Kind::TcpResponse => Verdict::Reject,
    }
}

/// An ordered list of rules of one type.
#[derive(Clone, Debug, Default)]
pub struct Ruleset {
    rules: Arc<[Rule]>,
    /// Index that skips rules that cannot match. Only built for long rule lists.
    selector: Option<Arc<Selector>>,
    /// The implicit rules that run when any rule accepts the request, and thereby skips the others.
    safeguards: Option<Arc<[Rule]>>,
    /// What the guards among the rules read.
    guarded: Reads,
    /// Whether any rule has a `guard` or a `deferred_key`.
    has_special_rules: bool,
}

struct Rule {
    condition: Option<Condition>,
    guard: Option<Box<Guard>>,
    /// The variable or capture that becomes unknown if the condition has a failure. Without one, the request fails.
    deferred_key: Option<VarKey>,
    action: Box<dyn Action>,
    name: &'static str,
    kind: Kind,
    /// Whether the action leaves samples such as the path and headers unchanged. The ruleset uses those
    /// samples to skip rules that cannot match, so it must fetch them again after any other action.
    preserves_samples: bool,
    /// File and line of the rule, for the `last_rule_file` and `last_rule_line` fetches. `None` if the
    /// configuration uses neither. That spares each request an update of a reference count that all threads
    /// share.
    place: Option<model::Place>,
    /// File and line to report to a recorder if the rule has no condition. Otherwise the condition reports them.
    unconditional_place: Option<model::Place>,
}

impl Rule {
    /// Returns an implicit rule that runs the [`Action::safeguard`] of this rule.
    fn safeguard(&self) -> Option<Self> {
        Some(Self {
            condition: None,
            guard: None,
            deferred_key: None,
            action: self.action.safeguard()?,
            name: SAFEGUARD,
            kind: self.kind,
            preserves_samples: false,
            place: None,
            unconditional_place: None,
        })
    }

    /// Returns whether the compiler has added this rule, which has no line in the configuration.
    fn is_implicit(&self) -> bool {
        matches!(self.name, HASH_PASSWORD | SAFEGUARD)
    }

    /// Ends the ruleset at this rule, because the exchange has a failure.
    #[cold]
    fn fail(&self, exchange: &mut Exchange) -> Verdict {
        let place = self.condition.as_ref().map_or(self.unconditional_place.as_ref(), Condition::place);
        exchange.ended_by(self.place.as_ref());
        refuse(self.kind, place, exchange)
    }

    /// Returns the value to which the rule's next run defers a failure. A failure that is already recorded has another
    /// cause, and must still fail the request.
    #[inline]
    fn key_for_failure(&self, exchange: &Exchange) -> Option<VarKey> {
        let key = self.deferred_key?;
        (self.guard.is_none() && !exchange.has_failure()).then_some(key)
    }

    /// Runs the rule as a guard. Returns `None` if it is none, or if the request is plain.
    #[inline]
    fn run_as_guard(&self, can_wait: bool, forms: &mut Forms, exchange: &mut Exchange) -> Option<Step> {
        let guard = self.guard.as_ref().filter(|guard| !guard.is_plain(forms, exchange))?;
        let run = |exchange: &mut Exchange| self.run_recorded(exchange);
        Some(guard.run(self.condition.as_ref(), can_wait, &*self.action, &run, forms, exchange))
    }

    /// Runs the action, and reports it to the exchange's recorder, if any.
    fn run_recorded(&self, exchange: &mut Exchange) -> Verdict {
        let recorder = match &exchange.recorder {
            Some(recorder) if !self.is_implicit() => Arc::clone(recorder),
            _ => return self.action.run(exchange),
        };
        if let Some(place) = &self.unconditional_place {
            recorder.reach(place);
        }
        recorder.watch(exchange, |exchange| self.action.run(exchange))
    }
}

/// Name of the implicit rules that wait for a password hash.
const HASH_PASSWORD: &str = "hash-password";
/// Name of the implicit rules that run an [`Action::safeguard`].
const SAFEGUARD: &str = "safeguard";

impl fmt::Debug for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rule").field("action", &self.name).field("condition", &self.condition).finish()
    }
}

impl Ruleset {
    /// Returns the location of the suspended rule, which precedes the index `next`, if locations are recorded.
    pub(crate) fn waiting_rule(&self, next: usize) -> Option<String> {
        self.place_before(next).map(ToString::to_string)
    }

    /// Returns the location of the rule that precedes the index `next`, if locations are recorded.
    fn place_before(&self, next: usize) -> Option<&model::Place> {
        let rule = self.rules.get(next.checked_sub(1)?)?;
        rule.place.as_ref()
    }

    /// Handles the `verdict` of the suspended rule before index `next`. If it ends the ruleset, runs the safeguards and
    /// records the rule as the last one.
    pub(crate) fn finish_suspended_rule(&self, next: usize, verdict: &Verdict, exchange: &mut Exchange) {
        if !matches!(verdict, Verdict::Continue) {
            self.run_safeguards(verdict, exchange);
            self.record_as_last_rule(next, exchange);
        }
    }

    /// Records the suspended rule before index `next` for the `last_rule_file` and `last_rule_line` fetches.
    pub(crate) fn record_as_last_rule(&self, next: usize, exchange: &mut Exchange) {
        exchange.ended_by(self.place_before(next));
    }

    /// Compiles rules. Invalid ones are reported in `context` and omitted.
    pub(crate) fn compile(rules: &[model::Rule], kind: Kind, context: &mut Context<'_>) -> Self {
        let mut compiled = take_hash_rules(kind, context);
        compiled.reserve(rules.len());
        let effects = context.proxy.map(|proxy| access::effects(rules, proxy, &|| context.access()));
        let mut effects = effects.into_iter().flatten();
        for source in rules {
            let effect = effects.next().flatten();
            let (rule, maps) = context.with_text_maps(|context| compile(source, kind, context));
            let hash_rules = take_hash_rules(kind, context);
            let Some(mut rule) = rule else { continue };
            rule.guard = effect
                .and_then(|effect| Guard::new(effect, source, rule.condition.as_ref(), &maps, kind, context));

            // The rules that hash passwords go before the rule that needs them.
            for mut hash_rule in hash_rules {
                let guarded = rule.guard.as_ref().zip(hash_rule.condition.as_ref());
                hash_rule.guard = guarded.map(|(guard, condition)| guard.preparing(condition));
                compiled.push(hash_rule);
            }

            // A safeguard follows each rule that its condition may skip.
            let safeguard = if rule.condition.is_some() { rule.safeguard() } else { None };
            compiled.push(rule);
            if let Some(safeguard) = safeguard {
                compiled.push(safeguard);
            }
        }

        // Most rulesets are empty, and the default one needs no allocation.
        if compiled.is_empty() {
            return Self::default();
        }
        let rules: Arc<[Rule]> = compiled.into();
        let selector =
            Selector::new(rules.iter().map(|rule| rule.condition.as_ref()), context).map(Arc::from);
        let safeguards: Vec<Rule> = rules.iter().filter_map(Rule::safeguard).collect();
        let guards = rules.iter().filter_map(|rule| rule.guard.as_ref());
        let guarded = guards.fold(Reads::NOTHING, |reads, guard| reads | guard.reads());
        let has_special_rules = rules.iter().any(|rule| rule.guard.is_some() || rule.deferred_key.is_some());
        let safeguards = (!safeguards.is_empty()).then(|| safeguards.into());
        Self { rules, selector, safeguards, guarded, has_special_rules }
    }

    fn run_safeguards(&self, verdict: &Verdict, exchange: &mut Exchange) {
        if let (Verdict::Accept, Some(safeguards)) = (verdict, &self.safeguards) {
            for rule in safeguards.iter() {
                rule.action.run(exchange);
            }
        }
    }

    /// Returns whether the rules are certain to admit a connection that is already open. Runs no action, and skips
    /// `track-sc` rules, because the connection keeps its counters.
    pub(crate) fn would_admit(&self, exchange: &Exchange) -> bool {
        for rule in self.rules.iter().filter(|rule| !rule.name.starts_with("track-sc")) {
            if let Some(condition) = &rule.condition {
                // A condition with side effects must not be evaluated again, so its result is unknown.
                if !condition.is_pure() {
                    return false;
                }
                if !condition.holds_unrecorded(exchange) {
                    continue;
                }
            }
            // Any other action would have to run, so the connection cannot be admitted without it.
            return rule.name == "accept" && !exchange.has_failure();
        }
        !exchange.has_failure()
    }

    /// Returns whether `tcp-response content` rules reach a `close` without reading the response. Runs no action. A rule
    /// that needs the response holds back the later ones only if the rules `can_wait`.
    pub(crate) fn closes_without_response(&self, exchange: &Exchange, can_wait: bool) -> bool {
        for rule in self.rules.iter() {
            let condition = rule.condition.as_ref();
            match condition.map_or(Outcome::Holds, |condition| condition.test_without_response(exchange)) {
                Outcome::Open if can_wait => return false,
                Outcome::Holds if rule.name == "close" => return true,
                Outcome::Holds if matches!(rule.name, "accept" | "reject" | "silent-drop") => return false,
                _ => {}
            }
        }
        false
    }

    /// Returns whether the ruleset has no rules.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    #[cfg(test)]
    pub(crate) fn has_selector(&self) -> bool {
        self.selector.is_some()
    }

    /// Runs the rules in order until one returns a final verdict.
    #[inline]
    pub fn run(&self, exchange: &mut Exchange) -> Verdict {
        self.resume(&mut 0, exchange)
    }

    /// Runs the rules starting at index `next`. After [`Verdict::Wait`], `next` is the index at
    /// which to resume.
    #[inline]
    pub(crate) fn resume(&self, next: &mut usize, exchange: &mut Exchange) -> Verdict {
        let holds = Condition::holds_unrecorded;
        let run = |rule: &Rule, exchange: &mut Exchange| rule.action.run(exchange);
        match exchange.recorder {
            None if !self.has_special_rules => self.run_from::<false>(next, exchange, holds, run),
            None => self.run_from::<true>(next, exchange, holds, run),
            Some(_) => self.run_from::<true>(next, exchange, Condition::holds, Rule::run_recorded),
        }
    }

    /// The loop of [`Self::resume`]. It is generic, so that an exchange pays for guards, deferred failures and recording
    /// only if it has them.
    #[inline(never)]
    fn run_from<const HAS_SPECIAL_RULES: bool>(
        &self,
        next: &mut usize,
        exchange: &mut Exchange,
        holds: impl Fn(&Condition, &Exchange) -> bool,
        run: impl Fn(&Rule, &mut Exchange) -> Verdict,
    ) -> Verdict {
        // `strict-mode off` lasts only until the end of its ruleset.
        if *next == 0 {
            exchange.lenient = false;
        }

        // The selector skips rules that cannot match, based on samples that it fetches once and caches here.
        let mut selector_cache = Walk::default();
        let selector = self.selector.as_deref();
        let mut forms = Forms::default();
        loop {
            if HAS_SPECIAL_RULES && let Some(selector) = selector {
                selector.find_in_all_readings(self.guarded, &mut selector_cache, &mut forms, exchange);
            }
            let position = selector::next(selector, *next, self.rules.len(), &mut selector_cache, exchange);
            let Some((position, rule)) =
                position.and_then(|position| Some((position, self.rules.get(position)?)))
            else {
                break;
            };
            *next = position + 1;

            let deferred_key = if HAS_SPECIAL_RULES { rule.key_for_failure(exchange) } else { None };
            let guarded =
                if HAS_SPECIAL_RULES { rule.run_as_guard(false, &mut forms, exchange) } else { None };
            let step = guarded.unwrap_or_else(|| {
                let applies = rule
                    .condition
                    .as_ref()
                    .is_none_or(|condition| holds(condition, exchange) && !exchange.has_failure());
                if applies { Step::Ran(run(rule, exchange)) } else { Step::Skipped }
            });
            if let Some(key) = deferred_key {
                exchange.defer_failure(key);
            }
            if exchange.has_failure() {
                return rule.fail(exchange);
            }
            let Step::Ran(verdict) = step else { continue };

            match verdict {
                Verdict::Continue if rule.preserves_samples => {}
                Verdict::Continue => {
                    selector_cache.forget();
                    if HAS_SPECIAL_RULES {
                        forms = Forms::default();
                    }
                }
                wait @ Verdict::Wait(_) => return wait,
                verdict => {
                    self.run_safeguards(&verdict, exchange);
                    exchange.ended_by(rule.place.as_ref());
                    return verdict;
                }
            }
        }

        // The selector may have failed to fetch a sample, and then skipped the rules that test it.
        match self.rules.first() {
            Some(rule) if exchange.has_failure() => refuse(rule.kind, None, exchange),
            _ => Verdict::Continue,
        }
    }

    /// Like [`Self::run`], but on possibly incomplete data. Returns `None` if a rule needs more
    /// data (HAProxy manual 4.2, `tcp-request content`).
    /// Starts at the rule with index `first`. If an action returns [`Verdict::Wait`], `first` is advanced past its rule,
    /// so that the next call does not repeat the action.
    pub(crate) fn inspect(&self, first: &mut usize, exchange: &mut Exchange) -> Option<Verdict> {
        let recorded = exchange.recorder.as_ref().map_or(0, |recorder| recorder.lock().steps.len());
        let verdict = self.inspect_once(first, exchange);
        // The rules will run again with more data, so discard the steps that this pass recorded.
        if let (None, Some(recorder)) = (&verdict, &exchange.recorder) {
            recorder.lock().steps.truncate(recorded);
        }
        verdict
    }

    fn inspect_once(&self, first: &mut usize, exchange: &mut Exchange) -> Option<Verdict> {
        // A script or a filter may have fetched an incomplete sample, which must not make the first condition wait.
        exchange.take_unsettled();
        for (index, rule) in self.rules.iter().enumerate().skip(*first) {
            let deferred_key = rule.key_for_failure(exchange);
            let step = rule.run_as_guard(true, &mut Forms::default(), exchange).unwrap_or_else(|| match rule
                .condition
                .as_ref()
                .map_or(Outcome::Holds, |condition| condition.test(exchange))
            {
                Outcome::Holds if !exchange.has_failure() => Step::Ran(rule.run_recorded(exchange)),
                Outcome::Holds | Outcome::Fails => Step::Skipped,
                Outcome::Open => Step::Open,
            });
            if let Some(key) = deferred_key {
                exchange.defer_failure(key);
            }
            let verdict = match step {
                _ if exchange.has_failure() => return Some(rule.fail(exchange)),
                Step::Ran(verdict) => verdict,
                Step::Skipped => continue,
                Step::Open => return None,
            };

            // `capture` and `track-sc` rules wait for more data if their sample is incomplete. Other
            // actions use whatever data has arrived.
            let is_incomplete = exchange.take_unsettled();
            if is_incomplete && (rule.name == "capture" || rule.name.starts_with("track-sc")) {
                return None;
            }

            match verdict {
                Verdict::Continue => {}
                Verdict::Wait(_) => {
                    *first = index + 1;
                    return Some(verdict);
                }
                verdict => {
                    exchange.ended_by(rule.place.as_ref());
                    return Some(verdict);
                }
            }
        }

        // The last rule may have recorded a failure while it waited.
        match self.rules.first() {
            Some(rule) if exchange.has_failure() => Some(refuse(rule.kind, None, exchange)),
            _ => Some(Verdict::Continue),
        }
    }
}

/// Takes the implicit rules that wait for password hashes, if a ruleset of this kind can run them.
fn take_hash_rules(kind: Kind, context: &mut Context<'_>) -> Vec<Rule> {
    if !matches!(kind, Kind::TcpContent | Kind::HttpRequest) {
        return Vec::new();
    }
    let rules = context.hash_rules.pending.drain(..).map(|rule| Rule {
        // `tcp-request content` rules hash unconditionally. The hash rule has only one alternative of the original
        // condition, which could wait for data although another alternative already matches.
        condition: if kind == Kind::HttpRequest { rule.condition } else { None },
        guard: None,
        deferred_key: None,
        action: Box::new(rule.action),
        name: HASH_PASSWORD,
        kind,
        unconditional_place: None,
        preserves_samples: true,
        place: None,
    });
    rules.collect()
}

fn compile(rule: &model::Rule, kind: Kind, context: &mut Context<'_>) -> Option<Rule> {
    let place = evaluation_place(kind, context.proxy.map(|proxy| proxy.kind));
    let condition = match &rule.condition {
        Some(condition) => Some(Condition::compile(condition, context, place)?),
        None => None,
    };
    let name = rule.action.name;
    let Some(spec) = action::row(name, kind) else {
        context.error(&rule.place, format!("'{} {name}' has no implementation", kind.keyword()));
        return None;
    };

    context.here = rule.place.clone();
    let first_hash_rule = context.hash_rules.pending.len();
    let mut build =
        action::ActionBuilder { args: &rule.action.args, kind, place, context, deferred_key: None };
    let stand_ins = StandIns::for_config(build.context.config);
    let mut built = (stand_ins.action)(rule, kind, &mut || (spec.build)(&mut build));
    // A failure could skip a later term's side effect, such as a `set-var` converter.
    let deferred_key =
        if condition.as_ref().is_some_and(Condition::is_pure) { build.deferred_key } else { None };
    if kind == Kind::HttpRequest {
        built = built.and_then(|action| credentials::track(rule, action));
    }
    let action = match built {
        Ok(action) => action,
        Err(action::Error::Reported) => return None,
        Err(action::Error::Text(reason)) => {
            context.error(&rule.place, format!("'{} {name}' : {reason}", kind.keyword()));
            return None;
        }
    };

    // A password that the action needs is only hashed if the rule applies.
    context.hash_rules.restrict(first_hash_rule, || condition.as_ref()?.pure_copy());
    Some(Rule {
        unconditional_place: condition.is_none().then(|| rule.place.clone()),
        condition,
        guard: None,
        deferred_key,
        action,
        name,
        kind,
        preserves_samples: action::preserves_samples(name),
        place: context.reports_rules().then(|| rule.place.clone()),
    })
}
