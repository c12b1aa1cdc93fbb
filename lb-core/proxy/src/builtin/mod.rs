//! lb's own fetches, converters, actions and log-format aliases.

pub(crate) mod action;
pub(crate) mod converter;
pub(crate) mod fetch;
mod log;
#[cfg(test)]
mod tests;

use crate::model::module::catalogue::Catalogue;

inventory::submit! {
    Catalogue {
        fetches: fetch::FAMILIES,
        converters: converter::FAMILIES,
        actions: action::FAMILIES,
        aliases: log::FAMILIES,
    }
}
