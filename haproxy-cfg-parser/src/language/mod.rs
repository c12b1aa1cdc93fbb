//! Tables of sample fetches, converters and match methods, with their types and signatures.

pub mod acl;
pub mod converter;
pub mod fetch;
pub mod format;
pub(crate) mod group;
pub mod reach;
mod signature;
mod traits;

pub use converter::Converter;
pub use fetch::Fetch;
pub(crate) use signature::{Param, Signature};
pub use traits::Traits;

use crate::model::Class;

/// Type of a sample (manual 7.1).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Type {
    /// Any type; determined at run time.
    Any,
    /// A boolean.
    Bool,
    /// A signed 64-bit integer.
    Sint,
    /// An IPv4 or IPv6 address.
    Addr,
    /// An IPv4 address.
    Ipv4,
    /// An IPv6 address.
    Ipv6,
    /// A string.
    Str,
    /// Binary data.
    Bin,
    /// An HTTP method.
    Meth,
}

impl Type {
    /// Returns the type's name as printed by `-dK`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Any => "any",
            Self::Bool => "bool",
            Self::Sint => "sint",
            Self::Addr => "addr",
            Self::Ipv4 => "ipv4",
            Self::Ipv6 => "ipv6",
            Self::Str => "str",
            Self::Bin => "bin",
            Self::Meth => "meth",
        }
    }

    /// Returns true if a sample of this type can be cast to `to` (manual 7.1, table of casts).
    pub fn casts_to(self, to: Self) -> bool {
        use Type::*;
        if self == to || self == Any || to == Any {
            return true;
        }
        match self {
            Any => true,
            Bool => matches!(to, Sint | Str | Bin),
            Sint => matches!(to, Bool | Addr | Ipv4 | Ipv6 | Str | Bin),
            Addr => matches!(to, Ipv4 | Ipv6 | Str | Bin),
            Ipv4 => matches!(to, Sint | Addr | Ipv6 | Str | Bin),
            Ipv6 => matches!(to, Addr | Ipv4 | Str | Bin),
            Str => true,
            Bin => matches!(to, Str | Meth),
            Meth => matches!(to, Str | Bin),
        }
    }
}

/// Description of one keyword, fetch, converter or other language element, for printed listings.
#[derive(Clone, Debug)]
pub struct Row {
    /// Kind of language element.
    pub class: Class,
    /// Configuration section in which the keyword is valid. `proxy` stands for `defaults`, `frontend`,
    /// `backend` and `listen`. Empty for fetches, converters and anything else that is not a keyword.
    pub section: &'static str,
    /// Canonical name of the keyword, fetch or other element. [`crate::model::Use`] records the same name.
    pub name: &'static str,
    /// One-line description.
    pub doc: &'static str,
    /// A valid example line or fragment; empty if the name alone is a complete example.
    pub example: String,
}

impl Row {
    pub(crate) fn new(
        class: Class,
        name: &'static str,
        doc: &'static str,
        example: impl Into<String>,
    ) -> Self {
        Self { class, section: "", name, doc, example: example.into() }
    }

    pub(crate) fn keyword(
        section: &'static str,
        name: &'static str,
        doc: &'static str,
        example: impl Into<String>,
    ) -> Self {
        Self { section, ..Self::new(Class::Keyword, name, doc, example) }
    }
}

/// Maps a section kind to its name in the keyword tables, where `defaults` and all proxy kinds
/// share the name `proxy`.
pub fn section_of(kind: &'static str) -> &'static str {
    match kind {
        "defaults" | "frontend" | "backend" | "listen" => "proxy",
        other => other,
    }
}
