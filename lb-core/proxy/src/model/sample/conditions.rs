//! Conditions, such as `ifnotset`, that decide whether `set-var` stores a value (HAProxy manual 4.3).

use super::VarKey;
use crate::base::sample::Sample;

/// Predicate on the variable's current value and the new value.
type Condition = fn(Option<&Sample<'_>>, &Sample<'_>) -> bool;

/// Conditions that must all be true for a variable to be set.
pub(crate) struct Conditions(Vec<Condition>);

impl Conditions {
    /// Parses the names of `set-var` conditions, such as `ifexists`. Fails on an unknown name.
    pub(crate) fn new<'a>(names: impl Iterator<Item = &'a str>, key: VarKey) -> Result<Self, String> {
        let mut conditions: Vec<Condition> = Vec::new();
        for name in names {
            conditions.push(match name {
                // `ifexists` is always true for `proc` variables, which exist from startup, as in HAProxy.
                "ifexists" if key.is_process() => |_, _| true,
                "ifnotexists" if key.is_process() => |_, _| false,
                "ifexists" => |old, _| old.is_some(),
                "ifnotexists" => |old, _| old.is_none(),
                "ifempty" => |_, new| is_empty(new),
                "ifnotempty" => |_, new| !is_empty(new),
                "ifset" => |old, _| old.is_some(),
                "ifnotset" => |old, _| old.is_none(),
                "ifgt" => |old, new| compare(old, new, |old, new| old > new),
                "iflt" => |old, new| compare(old, new, |old, new| old < new),
                other => return Err(format!("unknown condition '{other}'")),
            });
        }
        Ok(Self(conditions))
    }

    /// Returns whether all `set-var` conditions, such as `ifnotset`, allow the value `new` to be stored.
    /// `old` reads the variable's current value, and is only called if there is at least one condition.
    pub(crate) fn hold<'a>(&self, old: impl FnOnce() -> Option<Sample<'a>>, new: &Sample<'_>) -> bool {
        if self.0.is_empty() {
            return true;
        }
        let old = old();
        self.0.iter().all(|holds| holds(old.as_ref(), new))
    }
}

fn is_empty(sample: &Sample<'_>) -> bool {
    matches!(sample, Sample::Str(bytes) | Sample::Bin(bytes) if bytes.is_empty())
}

fn compare(old: Option<&Sample<'_>>, new: &Sample<'_>, holds: fn(i64, i64) -> bool) -> bool {
    match (old, new) {
        (Some(Sample::Int(old)), Sample::Int(new)) => holds(*old, *new),
        // A numeric comparison (`ifgt`, `iflt`) passes if the old or the new value is not an integer.
        _ => true,
    }
}
