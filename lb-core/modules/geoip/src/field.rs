//! The path to a value in a record, such as `subdivisions.0.iso_code`.

use crate::sys::Pages;
use maxminddb::{LookupResult, PathElement};
use serde::de::{Deserialize, Deserializer, Error, Visitor};
use std::fmt;

const MAX_DEPTH: usize = 8;

#[derive(PartialEq, Eq)]
pub(crate) struct Field {
    pub(crate) text: String,
    /// Each step's text, and its value if it is an array index.
    steps: Vec<(String, Option<isize>)>,
}

impl Field {
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let steps: Vec<_> =
            text.split('.').map(|step| (step.to_owned(), step.parse::<isize>().ok())).collect();
        if steps.len() > MAX_DEPTH || steps.iter().any(|(step, _)| step.is_empty()) {
            return Err(format!("'{text}' is not a field; expected 1 to {MAX_DEPTH} keys separated by dots"));
        }
        Ok(Self { text: text.to_owned(), steps })
    }

    /// Returns the field's value as text, unless it is missing, a map or an array.
    pub(crate) fn read(&self, record: &LookupResult<'_, Pages>) -> Option<Vec<u8>> {
        let mut path = [const { PathElement::Index(0) }; MAX_DEPTH];
        for (element, (key, index)) in path.iter_mut().zip(&self.steps) {
            *element = match *index {
                None => PathElement::Key(key),
                Some(index) if index < 0 => PathElement::IndexFromEnd(index.unsigned_abs() - 1),
                Some(index) => PathElement::Index(index.unsigned_abs()),
            };
        }
        record.decode_path::<Text>(path.get(..self.steps.len())?).ok()?.map(|text| text.0)
    }
}

struct Text(Vec<u8>);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(TextVisitor).map(Self)
    }
}

struct TextVisitor;

macro_rules! visit_displayed {
    ($($method:ident: $kind:ty),+) => {
        $(fn $method<E: Error>(self, value: $kind) -> Result<Vec<u8>, E> {
            Ok(value.to_string().into_bytes())
        })+
    };
}

impl Visitor<'_> for TextVisitor {
    type Value = Vec<u8>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string, a number or a boolean")
    }

    visit_displayed!(visit_str: &str, visit_i64: i64, visit_u64: u64, visit_u128: u128, visit_f32: f32, visit_f64: f64);

    fn visit_bool<E: Error>(self, value: bool) -> Result<Vec<u8>, E> {
        self.visit_u64(value.into())
    }

    fn visit_bytes<E: Error>(self, value: &[u8]) -> Result<Vec<u8>, E> {
        Ok(value.to_vec())
    }
}
