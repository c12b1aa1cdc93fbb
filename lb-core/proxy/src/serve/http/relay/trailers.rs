//! Holds a body's trailers between their arrival and their transmission.

use crate::model::filter::TrailerFilter;

/// Trailers as HTTP/1 lines. Most bodies have none, so the state is boxed.
#[derive(Debug, Default)]
pub(crate) struct Trailers(Option<Box<State>>);

#[derive(Debug, Default)]
struct State {
    lines: Vec<u8>,
    filter: Option<TrailerFilter>,
}

impl Trailers {
    /// Makes [`Self::store`] apply `filter`.
    #[cold]
    pub(crate) fn set_filter(&mut self, filter: TrailerFilter) {
        self.0.get_or_insert_default().filter = Some(filter);
    }

    /// Returns whether the filter rejects a message with the `received` trailers.
    pub(super) fn rejects(&self, received: &[u8]) -> bool {
        let filter = self.0.as_ref().and_then(|state| state.filter.as_ref());
        filter.is_some_and(|filter| filter.rejects(received))
    }

    pub(super) fn store(&mut self, lines: Vec<u8>) {
        let state = self.0.get_or_insert_default();
        state.lines = match &state.filter {
            Some(filter) => filter.apply(&lines),
            None => lines,
        };
    }

    #[inline]
    pub(super) fn lines(&self) -> &[u8] {
        match &self.0 {
            Some(state) => &state.lines,
            None => &[],
        }
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.lines().is_empty()
    }

    pub(super) fn take(&mut self) -> Vec<u8> {
        self.0.as_mut().map(|state| std::mem::take(&mut state.lines)).unwrap_or_default()
    }
}
