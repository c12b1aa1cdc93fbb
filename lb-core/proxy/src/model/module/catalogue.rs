//! The tables of lb's own keywords. They are registered at link time like a module's, so that the code that runs
//! rules does not depend on any keyword.

use crate::model::log::alias::AliasSpec;
use crate::model::rule::action::ActionSpec;
use crate::model::sample::converter::ConverterSpec;
use crate::model::sample::fetch::FetchSpec;

/// Keywords of one kind, grouped by the file that implements them.
type Families<T> = &'static [&'static [T]];

pub(crate) struct Catalogue {
    pub(crate) fetches: Families<FetchSpec>,
    pub(crate) converters: Families<ConverterSpec>,
    pub(crate) actions: Families<ActionSpec>,
    pub(crate) aliases: Families<AliasSpec>,
}

inventory::collect!(Catalogue);

/// Iterates over the keywords of one kind.
pub(crate) fn rows<T>(kind: fn(&Catalogue) -> Families<T>) -> impl Iterator<Item = &'static T> {
    inventory::iter::<Catalogue>().flat_map(kind).copied().flatten()
}
