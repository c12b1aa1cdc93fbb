//! Searches in linear time, with a finite automaton.
//!
//! An automaton has no lookarounds and no possessive quantifiers. Without them, it matches more texts than the
//! expression. It then still proves that there is no match, or that none starts before a position.

use super::Groups;
use super::syntax::{Alternatives, Greed, Node, class_of};
use regex_automata::{Input, meta};
use regex_syntax::hir::{Capture, Class, Hir, Look, Repetition};

/// The size of an automaton's states, and of the cache that each thread keeps for it, in bytes.
const MAX_SIZE: usize = 512 << 10;
/// The product of an automaton's size and a text's length, both in bytes. The slowest such search takes about a second.
const MAX_WORK: usize = 1 << 33;

#[derive(Debug)]
pub(super) struct Automaton {
    regex: meta::Regex,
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
        let config = meta::Config::new()
            .utf8_empty(false)
            .auto_prefilter(false)
            .nfa_size_limit(Some(MAX_SIZE))
            .hybrid_cache_capacity(MAX_SIZE);
        let regex = meta::Builder::new().configure(config).build_from_hir(&hir).ok()?;
        Some(Self { regex, differences, group_count })
    }

    /// Finds the first match at or after `start`. Without `needs_groups`, the groups of a match are unspecified.
    pub(super) fn search(&self, text: &[u8], start: usize, needs_groups: bool) -> Finding {
        if self.regex.memory_usage().saturating_mul(text.len()) > MAX_WORK {
            return Finding::Undecided(start);
        }
        let Some(found) = self.regex.search(&Input::new(text).range(start..)) else {
            return Finding::NoMatch;
        };

        let Differences { matches_more, ends_at_any_line, has_other_groups } = self.differences;
        if matches_more || (ends_at_any_line && text.contains(&b'\n')) || (has_other_groups && needs_groups) {
            return Finding::Undecided(found.start());
        }

        let mut captures = self.regex.create_captures();
        if needs_groups {
            self.regex.search_captures(&Input::new(text).range(found.range()), &mut captures);
        }
        let spans = captures.iter().map(|span| span.map_or(Groups::UNSET, |span| [span.start, span.end]));
        Finding::Match(Groups::new(spans, self.group_count))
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
