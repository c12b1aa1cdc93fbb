//! Sample expressions, ACLs, conditions and log formats (manual 7, 8.2.6).

mod acl;
mod args;
mod condition;
mod format;
mod sample;

pub(crate) use acl::acl_test;
pub(crate) use condition::condition;
pub(crate) use format::log_format;
pub(crate) use sample::{
    ExprError, SET_VAR_CONDITIONS, call_with, join_words, sample, sample_word, source_name,
};

/// Parsing options for an expression or log format, which depend on the directive that contains it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ExprContext {
    /// Processing stages in which the expression is evaluated, one bit per [`crate::language::reach::Stage`].
    /// Its fetch must be available in at least one of them.
    pub(crate) stages: u32,
    /// Whether consecutive spaces in a format string collapse into one.
    pub(crate) merge_blanks: bool,
}

impl ExprContext {
    pub(crate) const fn new(stages: u32) -> Self {
        Self { stages, merge_blanks: false }
    }
}
