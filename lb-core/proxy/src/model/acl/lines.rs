//! The lines of one ACL. All conditions that name the ACL share them, so that many rules with one long ACL cost the
//! sum of both sizes and not their product.
//!
//! This file also speeds up *rehearsals*, the simulated requests of tools such as `lb lint`. A rehearsal evaluates a long
//! ACL once, and reuses the result for later rules while the sample values stay the same.

use super::test::Acl;
use crate::base::access::Reads;
use crate::base::pattern::Flag;
use crate::model::exchange::Exchange;
use crate::model::recorder::{Recorder, sample_text};
use std::collections::HashSet;
use std::sync::{Arc, OnceLock, Weak};

/// Number of lines above which a rehearsal reuses an ACL's result.
const LONG_ACL_THRESHOLD: usize = 32;

/// The `acl` lines that have one name. The ACL matches if any line does.
#[derive(Debug)]
pub(super) struct Lines {
    pub(super) all: Arc<[Arc<Acl>]>,
    /// Whether no line has side effects.
    pub(super) is_pure: bool,
    /// Whether a selector can index every line.
    pub(super) is_indexable: bool,
    pub(super) reads: Reads,
    /// The result of [`Self::index_capitals`].
    has_capitals: OnceLock<Arc<Flag>>,
    /// One line for each distinct sample expression. Set only for a long ACL whose result depends on nothing but the
    /// values of these expressions.
    pub(super) inputs: Option<Arc<[Arc<Acl>]>>,
}

/// The last evaluation of a long ACL in a rehearsal.
#[derive(Debug)]
pub(crate) struct Evaluation {
    /// The values of the inputs, each with its input's position.
    values: Vec<(usize, String)>,
    /// The first line that matched.
    matching: Option<Arc<Acl>>,
}

impl Lines {
    /// Returns the one instance for the lines `all`, creating it on first use. The first line caches it.
    pub(super) fn shared(all: &[Arc<Acl>]) -> Arc<Self> {
        let cache = all.first().map(|first| &first.lines);
        if let Some(cache) = cache
            && let Some(cached) = cache.get().and_then(Weak::upgrade)
        {
            return cached;
        }

        let is_pure = !all.iter().any(|line| line.has_side_effects());
        // `http_auth_group` compares the user's groups rather than the sample, so equal samples do not imply equal results.
        let is_reusable = is_pure
            && all.len() > LONG_ACL_THRESHOLD
            && !all.iter().any(|line| line.expression().starts_with("http_auth"));

        let lines = Arc::new(Self {
            all: all.into(),
            is_pure,
            is_indexable: all.iter().all(|line| line.lookup_key().is_some()),
            reads: all.iter().fold(Reads::NOTHING, |reads, line| reads | line.reads),
            has_capitals: OnceLock::new(),
            inputs: is_reusable.then(|| one_line_per_expression(all)),
        });
        if let Some(cache) = cache {
            cache.get_or_init(|| Arc::downgrade(&lines));
        }
        lines
    }

    /// Prepares the lines for a refusing test. Returns the flag that is set once a pattern or key has capitals.
    pub(super) fn index_capitals(&self) -> &Flag {
        self.has_capitals.get_or_init(|| {
            let flag = Arc::default();
            for line in self.all.iter() {
                line.index_capitals(&flag);
            }
            flag
        })
    }

    /// Returns a few lines that give the same result as the whole ACL: the first matching line, or `inputs` if none
    /// matches. A short ACL is returned whole. Adds the number of evaluated lines to `cost`.
    pub(super) fn decisive_lines(
        &self,
        recorder: &Recorder,
        exchange: &Exchange,
        cost: &mut usize,
    ) -> Arc<[Arc<Acl>]> {
        let Some(inputs) = &self.inputs else { return Arc::clone(&self.all) };

        let mut values = Vec::new();
        for (position, input) in inputs.iter().enumerate() {
            input.for_each_sample(exchange, &mut |sample| values.push((position, sample_text(&sample))));
        }
        *cost += inputs.len();

        // The previous result is still valid if the samples have not changed.
        let id = std::ptr::from_ref(self).addr();
        let previous = recorder.lock().evaluations.remove(&id);
        let evaluation = match previous {
            Some(previous) if previous.values == values => previous,
            _ => {
                *cost += self.all.len();
                let matching = self.all.iter().find(|line| line.holds(exchange)).cloned();
                Evaluation { values, matching }
            }
        };

        // Clear the flag for "needs more data". The caller evaluates the returned lines, which sets it again if it applies.
        exchange.take_unsettled();
        let lines = match &evaluation.matching {
            Some(line) => std::slice::from_ref(line).into(),
            None => Arc::clone(inputs),
        };
        recorder.lock().evaluations.insert(id, evaluation);
        lines
    }
}

fn one_line_per_expression(lines: &[Arc<Acl>]) -> Arc<[Arc<Acl>]> {
    let mut seen = HashSet::new();
    let mut distinct = Vec::new();
    for line in lines {
        if seen.insert(line.expression()) {
            distinct.push(Arc::clone(line));
        }
    }
    distinct.into()
}
