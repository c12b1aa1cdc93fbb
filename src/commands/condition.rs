//! `-cc`: evaluates a conditional expression of the configuration language.

use crate::cli::message::Messages;
use haproxy_cfg_parser::{World, evaluate_condition};

/// Evaluates a configuration condition for `lb -cc`. Returns the exit code: 0 if the condition is true, 1
/// if it is false, 2 if it cannot be evaluated.
pub(super) fn evaluate(condition: &str, world: &dyn World, messages: &Messages) -> u8 {
    match evaluate_condition(condition, world) {
        Ok(true) => 0,
        Ok(false) => 1,
        Err(error) => {
            messages.alert(&format!("config : Failed to evaluate condition: {error}"));
            2
        }
    }
}
