//! Determines which rules decide on access, and how else a server may read what they test.
//!
//! Whether a test refuses or exempts follows from its effect: `unless` and `!` invert it, and variables and counters
//! pass it on. `model::guard` applies the result to requests.

mod analysis;
mod effect;
pub(crate) mod normal_form;
mod reads;
mod section;

pub(crate) use analysis::Analysis;
pub(crate) use effect::{Effect, Refusal, can_stop, effects, is_literal};
pub(crate) use reads::Reads;
pub(crate) use section::{Section, fetched, value_expressions};
