//! The lines of one ACL. All conditions that name the ACL share them, so that many rules with one long ACL cost the
//! sum of both sizes and not their product.

use super::test::Acl;
use crate::model::exchange::Exchange;
use crate::model::recorder::{Recorder, sample_text};
use std::collections::HashSet;
use std::sync::{Arc, Weak};

/// Number of lines above which a rehearsal reuses an ACL's result.
const MAX_SHORT: usize = 32;

#[derive(Debug)]
pub(super) struct Lines {
    pub(super) all: Arc<[Arc<Acl>]>,
    /// Whether no line has side effects.
    pub(super) is_pure: bool,
    pub(super) is_indexable: bool,
    /// One line for each distinct expression, if the ACL is long and the values of those determine its result.
    pub(super) inputs: Option<Arc<[Arc<Acl>]>>,
}

/// The last evaluation of a long ACL in a rehearsal.
#[derive(Debug)]
pub(crate) struct Evaluation {
    /// The values of the inputs, each with its input's position.
    values: Vec<(usize, String)>,
    matching: Option<Arc<Acl>>,
}

impl Lines {
    /// Returns the shared form of `all`, which its first line caches.
    pub(super) fn of(all: &[Arc<Acl>]) -> Arc<Self> {
        let cache = all.first().map(|first| &first.lines);
        if let Some(known) = cache.and_then(|cache| cache.get()).and_then(Weak::upgrade) {
            return known;
        }
        let is_pure = !all.iter().any(|line| line.has_side_effects());
        // `http_auth_group` matches a user's groups, and not its value.
        let is_reusable = is_pure
            && all.len() > MAX_SHORT
            && !all.iter().any(|line| line.expression().starts_with("http_auth"));
        let mut seen = HashSet::new();
        let distinct = all.iter().filter(|&line| seen.insert(line.expression()));
        let lines = Arc::new(Self {
            all: all.into(),
            is_pure,
            is_indexable: all.iter().all(|line| line.lookup_key().is_some()),
            inputs: is_reusable.then(|| distinct.cloned().collect()),
        });
        if let Some(cache) = cache {
            cache.get_or_init(|| Arc::downgrade(&lines));
        }
        lines
    }

    /// Returns lines that have the result of all: of a long ACL, the first that matches, or else the inputs. Adds the
    /// number of evaluated lines to `cost`.
    pub(super) fn deciding(
        &self,
        recorder: &Recorder,
        exchange: &Exchange,
        cost: &mut usize,
    ) -> Arc<[Arc<Acl>]> {
        let Some(inputs) = &self.inputs else { return Arc::clone(&self.all) };
        let (id, mut values) = (std::ptr::from_ref(self).addr(), Vec::new());
        for (position, input) in inputs.iter().enumerate() {
            input.for_each_sample(exchange, &mut |sample| values.push((position, sample_text(&sample))));
        }
        *cost += inputs.len();
        let known = recorder.lock().evaluations.remove(&id).filter(|known| known.values == values);
        let evaluation = known.unwrap_or_else(|| {
            *cost += self.all.len();
            Evaluation { values, matching: self.all.iter().find(|line| line.holds(exchange)).cloned() }
        });
        // Only the evaluation of the returned lines may report missing data.
        exchange.take_unsettled();
        let lines = match &evaluation.matching {
            Some(line) => std::slice::from_ref(line).into(),
            None => Arc::clone(inputs),
        };
        recorder.lock().evaluations.insert(id, evaluation);
        lines
    }
}
