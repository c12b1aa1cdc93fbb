//! Finds redirect loops, rewrites that produce malformed paths, and rewrites that break later rules.
//!
//! An example of the last is `set-path /x if api` before `use_backend b if api`, where `api` tests the path and so no
//! longer matches. Each check starts from a *witness*, a request that matches the rule, and returns `None` to stop early.

use super::explore::is_final;
use super::layout::Phase;
use super::{Cause, Finding, Linter, Trial, checks};
use crate::derive::edit::{Edit, Field, Value, edited};
use crate::request::{Request, Url, header_value};
use haproxy_cfg_parser::model::{ActionArg, Expr};
use lb_proxy::serve::trace::RuleLine;
use std::rc::Rc;

/// A longer chain of redirects counts as a loop. Comparing URLs would miss the loops in which the URL keeps growing.
const MAX_REDIRECTS: usize = 10;

/// Returns whether the action of `line` can change the value of `expr`.
fn changes_sample(line: &RuleLine<'_>, expr: &Expr) -> bool {
    match (Field::from_fetch(&expr.fetch), line.args.first()) {
        (Some(Field::Path | Field::Target | Field::Base), _) => is_url_rewrite(line),
        (Some(Field::Host), Some(ActionArg::Str(name))) => name.eq_ignore_ascii_case(b"host"),
        _ => false,
    }
}

fn is_url_rewrite(line: &RuleLine<'_>) -> bool {
    matches!(
        line.subject,
        "set-path" | "set-pathq" | "set-uri" | "replace-path" | "replace-pathq" | "replace-uri"
    )
}

/// Returns the request with which a browser follows a redirect that lb generated. Returns `None` if there is no such
/// redirect or the next request is uncertain, for example because it would carry a new cookie.
fn follow_redirect(trial: &Trial, may_change_host: bool) -> Option<Request> {
    let result = &trial.result;
    let header = |name: &str| result.response_headers.iter().find_map(|line| header_value(line, name));
    let is_certain =
        result.unknown.is_empty() && !result.may_have_missed_denial && result.last().trace.server.is_none();
    if !is_certain || header("set-cookie").is_some() {
        return None;
    }

    let mut request = trial.request.clone();
    let old = Url::parse(&request.url).ok()?;
    let location = header("location")?;
    if location.starts_with('/') && !location.starts_with("//") {
        request.url = Url { target: location.into(), ..old }.to_string();
    } else {
        let mut new = Url::parse(location).ok()?;
        if !location.contains("://") || new.host != old.host && !may_change_host {
            return None;
        }
        request.headers.retain(|line| header_value(line, "host").is_none());
        // A Host header without the listener's port shows that the port is forwarded.
        let is_port_forwarded = trial
            .request
            .headers
            .iter()
            .filter_map(|line| header_value(line, "host"))
            .any(|host| !host.contains(':'));
        if is_port_forwarded && new.scheme == old.scheme && new.authority() == new.host {
            request.headers.push(format!("Host: {}", new.host));
            new.port = old.port;
        }
        request.url = new.to_string();
        request.sni = None;
        request.frontend = None;
    }

    if !matches!(result.trace.status?, 307 | 308) {
        request.method = None;
        request.body = None;
    }
    Some(request)
}

impl<'a> Linter<'a> {
    /// Follows the redirects from `witness`, and reports `line` if it is part of a loop.
    pub(super) fn check_redirect(&mut self, line: &'a RuleLine<'a>, witness: &Rc<Trial>) -> Option<()> {
        if line.subject != "redirect" {
            return None;
        }
        // Skip rules that test a header such as `X-Forwarded-Proto`. A proxy in front of lb may give it another
        // value in the next request, which would end the loop.
        let may_come_from_proxy = |expr: &Expr| match self.rule_index.source_field(expr) {
            Some((Field::Header(name), _)) => !name.eq_ignore_ascii_case("user-agent"),
            _ => false,
        };
        if self.reads(line, may_come_from_proxy) {
            return None;
        }
        // A redirect to another host may leave this lb, so it is followed only if the rule tests the host.
        let names_hosts = line.condition.is_some_and(|condition| {
            let mut tests = condition
                .any_of
                .iter()
                .flatten()
                .filter(|term| !term.negated)
                .flat_map(|term| self.rule_index.tests(line, term));
            !condition.unless && tests.any(|test| Field::from_fetch(&test.expr.fetch) == Some(Field::Host))
        });

        let mut chain = vec![Rc::clone(witness)];
        for _ in 0..MAX_REDIRECTS {
            let request = follow_redirect(chain.last()?, names_hosts)?;
            chain.push(self.run(request)?);
        }
        // A rule that matches only in the first half of the chain leads into the loop without being part of it.
        if chain[MAX_REDIRECTS / 2..].iter().any(|trial| trial.has_matched(line.place)) {
            self.report(checks::REDIRECT_LOOP, line.place, &[&chain[0], &chain[1]]);
        }
        Some(())
    }

    /// Checks that a rewrite of a directory leaves the paths below it with exactly one leading slash.
    pub(super) fn check_new_path(&mut self, line: &'a RuleLine<'a>, witness: &Trial) -> Option<()> {
        if !is_url_rewrite(line) {
            return None;
        }
        let witness_target = Url::parse(&witness.request.url).ok()?.target;
        let regsub_prefix = line
            .expressions
            .first()
            .and_then(|expr| expr.text.split_once("regsub("))
            .map(|(_, regex)| leading_directory(regex));
        let prefix = literal_prefix(line).or(regsub_prefix).filter(|prefix| prefix.starts_with('/'));
        let path = format!("{}/x", prefix.unwrap_or(witness_target.trim_end_matches('/')));
        let trial = self.run(edited(&witness.request, &[(Field::Path, Value::Whole(path.clone()))])?)?;

        // The first forwarded line is `METHOD TARGET`.
        let (_, target) = trial.result.trace.forwarded.first()?.split_once(' ')?;
        let rules = trial
            .result
            .matches()
            .filter_map(|step| self.rule_index.lines.get(*self.rules.get(&step.place)?));
        let is_last = rules.filter(|rule| is_url_rewrite(rule)).last()?.place == line.place;
        // A sample that this request lacks can leave an empty segment.
        let has_all_samples = line.expressions.iter().all(|expr| expr.fetch.name == "path");
        let is_malformed = !target.contains("://") && (target.contains("//") || !target.starts_with('/'));
        if is_last && has_all_samples && is_malformed && !path.contains("//") {
            let check = checks::MALFORMED_VALUE;
            let reason = format!("The server receives '{target}' for '{path}'.");
            self.findings
                .insert((line.place.clone(), check.name), Finding::explained(check, reason, vec![trial]));
        }
        Some(())
    }

    /// Finds the later rules that are meant for the requests that `line` rewrites, but no longer match them.
    /// Each element of `edits` turns the witness into another request to try.
    pub(super) fn check_rewrite(
        &mut self,
        line: &'a RuleLine<'a>,
        witness: &Trial,
        edits: &[Vec<Edit>],
    ) -> Option<()> {
        if line.keyword != "http-request"
            || !is_url_rewrite(line) && !self.reads(line, |expr| changes_sample(line, expr))
        {
            return None;
        }
        let rule_index = self.rule_index;
        let start = *self.rules.get(line.place)? + 1;
        let rest = rule_index.lines.get(start..)?;

        for (index, later) in
            rest.iter().take_while(|later| later.proxy.place == line.proxy.place).enumerate()
        {
            self.steps += 1;
            // Skip rules with the same action (`subject`), because such rewrites are meant as alternatives.
            let is_candidate = later.subject != line.subject
                && Phase::from_rule(later).is_some_and(|phase| phase < Phase::Response);
            if !is_candidate
                || !self.selects_same_requests(line, later)
                || !self.reads(later, |expr| changes_sample(line, expr))
            {
                continue;
            }
            for request in edits.iter().filter_map(|edits| edited(&witness.request, edits)) {
                let trial = self.run(request)?;
                let is_rewritten = match literal_prefix(line) {
                    Some(prefix) if line.condition.is_none() => {
                        Url::parse(&trial.request.url).ok()?.target.starts_with(&format!("{prefix}/"))
                    }
                    _ => true,
                };
                let is_reached =
                    !rest[..index].iter().any(|rule| is_final(rule) && trial.has_matched(rule.place));
                if is_rewritten
                    && is_reached
                    && trial.has_matched(line.place)
                    && !trial.has_matched(later.place)
                {
                    let cause = Cause::Line(line.place.clone());
                    self.report_with_cause(checks::REWRITTEN_SAMPLE, later.place, cause, &[&trial]);
                }
            }
        }
        Some(())
    }

    /// Returns whether `later` repeats the condition of `rewrite`, or tests for the prefix that `rewrite` replaces.
    fn selects_same_requests(&self, rewrite: &RuleLine<'a>, later: &RuleLine<'a>) -> bool {
        let Some(condition) = later.condition else { return false };
        if let Some(own) = rewrite.condition {
            return own.text.contains(&condition.text) && self.implies(rewrite, later);
        }

        let [terms] = condition.any_of.as_slice() else { return false };
        let [term] = terms.as_slice() else { return false };
        let Some(prefix) = literal_prefix(rewrite) else { return false };
        term.negated == condition.unless
            && self.rule_index.tests(later, term).iter().any(|test| {
                test.matcher == Some("beg")
                    && test.patterns.iter().any(|pattern| pattern.trim_end_matches('/') == prefix)
            })
    }
}

/// Returns the directory with which the regular expression of a rewrite starts.
fn literal_prefix<'a>(line: &RuleLine<'a>) -> Option<&'a str> {
    let ActionArg::Regex(regex) = line.args.first()? else { return None };
    Some(leading_directory(regex.display()))
}

fn leading_directory(regex: &str) -> &str {
    let start = regex.trim_start_matches(['^', '"', '\'']);
    let end = start.find(|c: char| !c.is_alphanumeric() && !"/-_".contains(c)).unwrap_or(start.len());
    start[..end].trim_end_matches('/')
}
