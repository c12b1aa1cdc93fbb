//! The `capture` action, which stores a sample for logging.

use super::HTTP;
use crate::model::exchange::Exchange;
use crate::model::rule::action::{ActionBuilder, ActionSpec, BuildResult, act, action};
use crate::model::rule::{Kind, Verdict};
use crate::model::sample::{Expr, VarKey};

pub(super) const ROWS: &[ActionSpec] =
    &[action("capture", HTTP, capture), action("capture", &[Kind::TcpContent], capture)];

/// Compiles the `capture` action. `capture EXPR len N` stores the sample in a capture slot of its own, and
/// `capture EXPR id N` stores it in a slot created by `declare capture`.
fn capture(build: &mut ActionBuilder<'_, '_>) -> BuildResult {
    let expr = build.expr(0)?;
    let is_response = build.kind.is_response();
    let (slot, length) = match (build.number("slot"), build.number("id")) {
        (Some(slot), _) => {
            let length = build.number("len").and_then(|length| usize::try_from(length).ok());
            let slot = usize::try_from(slot).map_err(|_| "too many capture slots")?;
            (slot, length.ok_or("length must be > 0")?)
        }
        // With `id`, the maximum length comes from the frontend's `declare capture`. A rule in a backend can
        // run for any frontend, so its limit is looked up at run time.
        (None, Some(id)) => {
            let slot = usize::try_from(id).map_err(|_| format!("cannot parse id '{id}'"))?;
            let slots =
                if is_response { &build.context.response_captures } else { &build.context.request_captures };
            let is_frontend = build.context.proxy.is_some_and(|proxy| proxy.kind.is_frontend());
            match slots.get(slot) {
                Some((_, length)) if is_frontend => (slot, *length),
                None if is_frontend => {
                    return Err(format!("unable to find capture id '{id}' referenced by the rule").into());
                }
                _ => (slot, usize::MAX),
            }
        }
        (None, None) => return Err("expects 'len' or 'id'".into()),
    };

    // With `len`, the slot belongs to the rule's own section. A `listen` section that acts as a backend has none.
    let owner = build.number("slot").and(build.context.proxy).map(|proxy| proxy.name.clone());
    // A failure could also skip a `set-var` converter, whose variable would then pass for unset.
    let key = match u16::try_from(slot) {
        Ok(slot) if !expr.text().contains("set-var(") => Some(VarKey::for_capture(is_response, slot)),
        _ => None,
    };
    build.deferred_key = key;
    let data = (expr, slot, length, is_response, owner, key);
    act(data, |(expr, slot, length, is_response, owner, key), exchange| {
        if exchange.backend.is_some() && owner.as_ref().is_some_and(|owner| *owner != exchange.frontend.name)
        {
            return Verdict::Continue;
        }
        let store = |exchange: &mut Exchange| store(expr, *slot, *length, *is_response, exchange);
        match key {
            Some(key) => exchange.deferring_failure(*key, store),
            None => store(exchange),
        }
        Verdict::Continue
    })
}

/// Stores up to `length` bytes of the value of `expr` in a capture slot.
fn store(expr: &Expr, slot: usize, length: usize, is_response: bool, exchange: &mut Exchange) {
    let Some(value) = expr.eval(exchange) else { return };
    let value = value.into_bytes();
    let frontend = &exchange.frontend;
    let slots = if is_response { &frontend.response_captures } else { &frontend.request_captures };
    let Some((_, limit)) = slots.get(slot) else { return };
    let value = value.get(..length.min(*limit)).unwrap_or(&value).to_vec();

    let captures = if is_response { &mut exchange.response_captures } else { &mut exchange.request_captures };
    if captures.len() <= slot {
        captures.resize(slot + 1, None);
    }
    if let Some(capture) = captures.get_mut(slot) {
        *capture = Some(value);
    }
    exchange.drop_converter_capture(is_response, slot);
}
