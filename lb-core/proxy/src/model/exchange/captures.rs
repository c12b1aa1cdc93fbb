//! Capture slots that converters fill. A converter cannot modify the exchange, so its captures are stored like
//! the variables that converters set, under reserved keys.

use super::Exchange;
use crate::base::sample::Sample;
use crate::model::filter::Side;
use crate::model::sample::VarKey;
use std::borrow::Cow;

impl Exchange {
    /// Stores `value` in a capture slot of the frontend. Returns false if there is no such slot.
    #[doc(hidden)]
    pub fn capture_later(&self, side: Side, slot: u16, value: &[u8]) -> bool {
        let slots = if side == Side::Request {
            &self.frontend.request_captures
        } else {
            &self.frontend.response_captures
        };
        let Some((_, max_len)) = slots.get(usize::from(slot)) else { return false };
        let value = value.get(..*max_len).unwrap_or(value).to_vec();
        self.vars.set_later(VarKey::for_capture(side == Side::Response, slot), Some(Sample::owned(value)));
        true
    }

    /// Discards the value that a converter stored in `slot`, after an action has overwritten the slot.
    pub(crate) fn drop_converter_capture(&mut self, is_response: bool, slot: usize) {
        let Ok(slot) = u16::try_from(slot) else { return };
        let key = VarKey::for_capture(is_response, slot);
        if self.vars.get(key).is_some() {
            self.vars.set(key, None);
        }
    }

    /// Returns the captures of one side, including those of converters.
    pub(crate) fn captures(&self, side: Side) -> Cow<'_, [Option<Vec<u8>>]> {
        let (slots, captured) = match side {
            Side::Request => (&self.frontend.request_captures, &self.request_captures),
            Side::Response => (&self.frontend.response_captures, &self.response_captures),
        };
        let mut merged = Cow::Borrowed(&captured[..]);
        for (slot, index) in (0..=u16::MAX).zip(0..slots.len()) {
            let key = VarKey::for_capture(side == Side::Response, slot);
            self.require_known(key);
            if let Some(value) = self.vars.get(key) {
                let merged = merged.to_mut();
                merged.resize(merged.len().max(slots.len()), None);
                merged[index] = Some(value.into_bytes().into_owned());
            }
        }
        merged
    }

    /// Returns the value in one capture slot.
    pub(crate) fn capture(&self, side: Side, slot: usize) -> Option<Sample<'_>> {
        let key = VarKey::for_capture(side == Side::Response, slot.try_into().ok()?);
        self.require_known(key);
        let converted = self.vars.get(key);
        let captured = if side == Side::Request { &self.request_captures } else { &self.response_captures };
        converted.or_else(|| captured.get(slot)?.as_deref().map(Sample::str))
    }
}
