//! Regular expressions, which have PCRE2's meaning and are matched against bytes.
//!
//! PCRE2 makes an *attempt* at each position of the text, and one *step* of an attempt can scan the rest of the text.
//! It limits only the steps of each attempt, which would let a long URL occupy a thread for minutes. A search therefore
//! has three stages, and ends with the first that decides:
//!
//! 1. PCRE2 runs with a step limit that keeps the product of attempts, steps and length small. That almost always
//!    decides.
//! 2. An [`Automaton`] searches in linear time, if the expression has only the [common syntax](syntax).
//! 3. PCRE2's interpreter runs until a deadline, which it checks before every item of the expression.

mod automaton;
mod literals;
mod syntax;
mod sys;
#[cfg(test)]
mod tests;

pub(super) use literals::required_literals;
pub use sys::pcre2_version;

use automaton::{Automaton, Finding};
use haproxy_cfg_parser::regex;
use nix::time::ClockId;
use pcre2_sys::{PCRE2_AUTO_CALLOUT, PCRE2_CASELESS, PCRE2_NO_AUTO_POSSESS};
use smallvec::SmallVec;
use std::ops::Range;
use std::sync::OnceLock;
use std::time::Duration;
use sys::{Attempts, Code};

/// The product of attempts, steps and length in the first stage. The slowest such search takes about 0.2 s.
const MAX_QUICK_WORK: usize = 1 << 27;
/// The steps of one attempt in the first stage, about a millisecond's worth. The automaton is faster than more steps.
const MAX_QUICK_STEPS: usize = 100_000;
/// The time after which a search fails.
const MAX_SEARCH_TIME: Duration = Duration::from_secs(1);

/// A group that is never entered. Before an expression, it ends the JIT compiler's scan for a fixed prefix, with which
/// PCRE2 10.45 to 10.49 skip matches. PCRE2's other ways to find the start of a match ignore the group.
const END_PREFIX_SCAN: &str = r"(?:\xff\xfe\xfd){0}";

/// The failure to decide whether a regular expression matches. Callers must not treat it as a mismatch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a regular expression reached its limit of time or memory")]
pub struct MatchError;

/// A valid regular expression. Each stage is compiled on first use, so the unused entries of a long list cost only
/// their text.
#[derive(Debug)]
pub struct Pattern {
    source: Box<str>,
    ignore_case: bool,
    quick: OnceLock<Result<Code, MatchError>>,
    automaton: OnceLock<Option<Box<Automaton>>>,
    timed: OnceLock<Result<Box<Code>, MatchError>>,
    without_case: OnceLock<Box<Self>>,
}

/// The positions of the capture groups of one match. Group 0 is the whole match.
#[derive(Debug)]
pub struct Groups {
    /// The start and the end of each group. Groups at the end that did not take part in the match may be missing.
    spans: SmallVec<[[usize; 2]; 4]>,
    count: u32,
}

impl Groups {
    /// The span of a group that did not take part in the match.
    const UNSET: [usize; 2] = [usize::MAX; 2];

    #[inline]
    fn new(spans: impl Iterator<Item = [usize; 2]>, count: u32) -> Self {
        Self { spans: spans.collect(), count }
    }

    /// Returns the number of groups in the expression, including those that did not take part in the match.
    pub fn count(&self) -> usize {
        self.count as usize
    }

    /// Returns the part of the searched `text` that a group matched.
    pub fn get<'a>(&self, number: usize, text: &'a [u8]) -> Option<&'a [u8]> {
        let [start, end] = *self.spans.get(number)?;
        text.get(start..end)
    }

    /// Returns the position of the whole match.
    pub fn span(&self) -> Range<usize> {
        self.spans.first().map_or(0..0, |&[start, end]| start..end)
    }
}

impl Pattern {
    /// Validates a regex. The error describes why it is invalid.
    pub fn new(text: &str, ignore_case: bool) -> Result<Self, String> {
        regex::check(text)?;
        Ok(Self::from_source(regex::source(text).into(), ignore_case))
    }

    fn from_source(source: Box<str>, ignore_case: bool) -> Self {
        Self {
            source,
            ignore_case,
            quick: OnceLock::new(),
            automaton: OnceLock::new(),
            timed: OnceLock::new(),
            without_case: OnceLock::new(),
        }
    }

    /// Like [`Self::new`], for a regex that need not be UTF-8.
    pub fn from_bytes(source: &[u8], ignore_case: bool) -> Result<Self, String> {
        Self::new(&haproxy_cfg_parser::raw::text(source), ignore_case)
    }

    /// Returns the same expression, matched without case.
    pub(crate) fn without_case(&self) -> &Self {
        self.without_case.get_or_init(|| Box::new(Self::from_source(self.source.clone(), true)))
    }

    /// Returns whether the expression has a negative lookahead or lookbehind.
    pub(crate) fn has_negative_lookaround(&self) -> bool {
        self.source.contains("(?!") || self.source.contains("(?<!")
    }

    /// Returns whether the regex matches anywhere in the text.
    #[inline]
    pub(crate) fn is_match(&self, text: &[u8]) -> Result<bool, MatchError> {
        match self.search_quickly(text, 0) {
            Ok(found) => Ok(found.is_some()),
            Err(MatchError) => Ok(self.search_thoroughly(text, 0, false, &Deadline::start())?.is_some()),
        }
    }

    /// Returns the capture groups of the first match.
    pub fn captures(&self, text: &[u8]) -> Result<Option<Groups>, MatchError> {
        self.search_quickly(text, 0).or_else(|_| self.search_thoroughly(text, 0, true, &Deadline::start()))
    }

    /// Calls `visit` with every match that does not overlap an earlier one. All searches share one deadline.
    pub(crate) fn for_each_match(
        &self,
        text: &[u8],
        mut visit: impl FnMut(&Groups),
    ) -> Result<(), MatchError> {
        let deadline = Deadline::start();
        let mut start = 0;
        while start <= text.len() {
            let found = self.search_quickly(text, start);
            let Some(groups) = found.or_else(|_| self.search_thoroughly(text, start, true, &deadline))?
            else {
                break;
            };
            visit(&groups);
            if deadline.has_passed() {
                return Err(MatchError);
            }
            // Advance by one byte after an empty match.
            let span = groups.span();
            start = span.end + usize::from(span.is_empty());
        }
        Ok(())
    }

    #[inline]
    fn search_quickly(&self, text: &[u8], start: usize) -> Result<Option<Groups>, MatchError> {
        let code = self.quick()?;
        let length = text.len() + 1;
        let attempts = match code.attempts {
            Attempts::One => 1,
            Attempts::EachLine => memchr::memchr_iter(b'\n', text).count() + 1,
            Attempts::EachByte => length,
        };
        match MAX_QUICK_WORK / attempts.saturating_mul(length) {
            0 => Err(MatchError),
            max_steps => code.search(text, start, max_steps.min(MAX_QUICK_STEPS) as u32),
        }
    }

    #[cold]
    fn search_thoroughly(
        &self,
        text: &[u8],
        mut start: usize,
        needs_groups: bool,
        deadline: &Deadline,
    ) -> Result<Option<Groups>, MatchError> {
        if let Some(automaton) = self.automaton() {
            match automaton.search(text, start, needs_groups) {
                Finding::NoMatch => return Ok(None),
                Finding::Match(groups) => return Ok(Some(groups)),
                Finding::Undecided(position) => start = position,
            }
        }
        self.timed()?.search_until(text, start, deadline)
    }

    #[inline]
    fn quick(&self) -> Result<&Code, MatchError> {
        let code = self.quick.get_or_init(|| {
            if self.parse().is_none() {
                return self.compile_for_interpreter(0);
            }
            let mut code = Code::compile(&format!("{END_PREFIX_SCAN}{}", self.source), self.case_option())?;
            code.generate_machine_code();
            Ok(code)
        });
        code.as_ref().map_err(|error| *error)
    }

    fn automaton(&self) -> Option<&Automaton> {
        let build = || Automaton::new(&self.parse()?, self.quick().ok()?.group_count).map(Box::new);
        self.automaton.get_or_init(build).as_deref()
    }

    fn timed(&self) -> Result<&Code, MatchError> {
        let code = self.timed.get_or_init(|| self.compile_for_interpreter(PCRE2_AUTO_CALLOUT).map(Box::new));
        code.as_deref().map_err(|error| *error)
    }

    /// Beyond the common syntax, PCRE2 10.46 misses matches in machine code, and where it makes a repetition possessive.
    fn compile_for_interpreter(&self, options: u32) -> Result<Code, MatchError> {
        let caution = if self.parse().is_some() { 0 } else { PCRE2_NO_AUTO_POSSESS };
        Code::compile(&self.source, options | caution | self.case_option())
    }

    fn parse(&self) -> Option<syntax::Alternatives> {
        syntax::parse(self.source.as_bytes(), self.ignore_case)
    }

    fn case_option(&self) -> u32 {
        if self.ignore_case { PCRE2_CASELESS } else { 0 }
    }
}

/// The end of the time for one search.
struct Deadline(Duration);

impl Deadline {
    fn start() -> Self {
        Self(coarse_time().unwrap_or_default() + MAX_SEARCH_TIME)
    }

    fn has_passed(&self) -> bool {
        coarse_time().is_none_or(|now| now > self.0)
    }
}

/// Reads the clock that advances only every few milliseconds. The exact one costs as much as a short search.
fn coarse_time() -> Option<Duration> {
    ClockId::CLOCK_MONOTONIC_COARSE.now().map(Duration::from).ok()
}
