//! Searches in linear time, with a finite automaton.
//!
//! An automaton has no lookarounds and no possessive quantifiers. Without them, it matches more texts than the
//! expression. It then still proves that there is no match, or that none starts before a position.

use super::Groups;
use super::syntax::{Alternatives, Greed, Node, class_of};
use regex_automata::Input;
use regex_automata::hybrid::dfa::{self, DFA};
use regex_automata::nfa::thompson::{self, pikevm::PikeVM};
use regex_automata::util::pool::Pool;
use regex_syntax::hir::{Capture, Class, Hir, Look, Repetition};

/// The size of an automaton's states, in bytes.
const MAX_SIZE: usize = 4 << 20;
/// The size of the deterministic states that each thread computes and keeps for an automaton, in bytes.
const CACHE_SIZE: usize = 1 << 20;
/// How often one search may fill that cache. This bounds its work, apart from one step per byte.
const MAX_CACHE_FILLS: usize = 16;
/// The product of the states and the text's length up to which groups are searched. That takes a second at most.
const MAX_GROUP_WORK: usize = 1 << 26;

type CachePool = Pool<dfa::Cache, Box<dyn Fn() -> dfa::Cache + Send + Sync>>;

#[derive(Debug)]
pub(super) struct Automaton {
    /// Finds the end of a match quickly.
    deterministic: DFA,
    caches: CachePool,
    /// Finds the start and the groups of a match.
    simulation: PikeVM,
    differences: Differences,
    /// The number of capture groups, including group 0.
    group_count: u32,
}

/// The ways in which an automaton differs from its expression.
#[derive(Debug, Default)]
struct Differences {
    /// The automaton lacks a lookaround or a possessive quantifier.
    matches_more: bool,
    /// The automaton's `$` matches before every line feed.
    ends_at_any_line: bool,
    /// A repeated group can be empty. PCRE2 ends the repetition there, and so may find other groups in the same texts.
    has_other_groups: bool,
}

pub(super) enum Finding {
    NoMatch,
    Match(Groups),
    /// No match starts before this position.
    Undecided(usize),
}

impl Automaton {
    /// Returns `None` if the automaton would be too large.
    pub(super) fn new(expression: &Alternatives, group_count: u32) -> Option<Self> {
        let mut differences = Differences::default();
        let hir = differences.translate_alternatives(expression);
        let limits = thompson::Config::new().utf8(false).nfa_size_limit(Some(MAX_SIZE));
        let states = thompson::Compiler::new().configure(limits).build_from_hir(&hir).ok()?;

        let limits = dfa::Config::new()
            .cache_capacity(CACHE_SIZE)
            .skip_cache_capacity_check(true)
            .minimum_cache_clear_count(Some(MAX_CACHE_FILLS));
        let deterministic = dfa::Builder::new().configure(limits).build_from_nfa(states.clone()).ok()?;
        let copy = deterministic.clone();
        let caches: CachePool = Pool::new(Box::new(move || copy.create_cache()));
        Some(Self {
            deterministic,
            caches,
            simulation: PikeVM::new_from_nfa(states).ok()?,
            differences,
            group_count,
        })
    }

    /// Finds the first match at or after `start`. Without `needs_groups`, the groups of a match are unspecified.
    pub(super) fn search(&self, text: &[u8], start: usize, needs_groups: bool) -> Finding {
        let Differences { matches_more, ends_at_any_line, has_other_groups } = self.differences;
        let may_match_more = matches_more || (ends_at_any_line && text.contains(&b'\n'));
        let may_have_other_groups = has_other_groups && needs_groups;
        let is_exact = !may_match_more && !may_have_other_groups;

        let mut input = Input::new(text).range(start..);
        let mut cache = self.caches.get();
        if cache.clear_count() > 0 {
            cache.reset(&self.deterministic);
        }
        match self
            .deterministic
            .try_search_fwd(&mut cache, &input.clone().earliest(is_exact && !needs_groups))
        {
            Ok(None) => return Finding::NoMatch,
            Ok(Some(_)) if is_exact && !needs_groups => {
                return Finding::Match(Groups::new(std::iter::empty(), 0));
            }
            Ok(Some(found)) => input.set_end(found.offset()),
            // The cache has filled too often.
            Err(_) => {}
        }

        if self.simulation.get_nfa().states().len().saturating_mul(input.get_span().len()) > MAX_GROUP_WORK {
            return Finding::Undecided(start);
        }
        let mut captures = self.simulation.create_captures();
        self.simulation.search(&mut self.simulation.create_cache(), &input, &mut captures);
        match captures.get_match() {
            None => Finding::NoMatch,
            Some(found) if !is_exact => Finding::Undecided(found.start()),
            Some(_) => {
                let spans =
                    captures.iter().map(|span| span.map_or(Groups::UNSET, |span| [span.start, span.end]));
                Finding::Match(Groups::new(spans, self.group_count))
            }
        }
    }
}

impl Differences {
    fn translate_alternatives(&mut self, alternatives: &Alternatives) -> Hir {
        let mut branches = Vec::with_capacity(alternatives.len());
        for nodes in alternatives {
            branches.push(Hir::concat(nodes.iter().map(|node| self.translate(node)).collect()));
        }
        // `Hir::alternation` extracts a prefix that all branches share, which changes their priority. A branch that is
        // no sequence prevents that.
        if branches.len() > 1 {
            branches.push(Hir::fail());
        }
        Hir::alternation(branches)
    }

    fn translate(&mut self, node: &Node) -> Hir {
        match node {
            Node::Byte { byte, ignore_case } => {
                let mut class = class_of(&[[*byte, *byte]]);
                if *ignore_case {
                    class.case_fold_simple();
                }
                Hir::class(Class::Bytes(class))
            }
            Node::Class(class) => Hir::class(Class::Bytes(class.clone())),
            Node::Position(look) => {
                self.ends_at_any_line |= *look == Look::EndLF;
                Hir::look(*look)
            }
            Node::Lookaround => {
                self.matches_more = true;
                Hir::empty()
            }
            Node::Group(None, alternatives) => self.translate_alternatives(alternatives),
            Node::Group(Some(index), alternatives) => {
                let sub = Box::new(self.translate_alternatives(alternatives));
                Hir::capture(Capture { index: *index, name: None, sub })
            }
            Node::Repeated(node, quantifier) => {
                let sub = Box::new(self.translate(node));
                self.matches_more |= quantifier.greed == Greed::Possessive;
                self.has_other_groups |= quantifier.max != Some(1) && can_be_empty(node);
                let greedy = quantifier.greed != Greed::Lazy;
                Hir::repetition(Repetition { min: quantifier.min, max: quantifier.max, greedy, sub })
            }
        }
    }
}

fn can_be_empty(node: &Node) -> bool {
    match node {
        Node::Byte { .. } | Node::Class(_) => false,
        Node::Position(_) | Node::Lookaround => true,
        Node::Group(_, alternatives) => alternatives.iter().any(|nodes| nodes.iter().all(can_be_empty)),
        Node::Repeated(node, quantifier) => quantifier.min == 0 || can_be_empty(node),
    }
}
