//! Named `defaults` sections, retained as templates for backends created at run time.

use super::{Place, Proxy};

/// A named `defaults` section (manual 4).
#[derive(Clone, Debug)]
pub struct NamedDefaults {
    /// Name of the section.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// Settings of the section, stored as a proxy.
    pub(crate) base: Box<Proxy>,
    /// Whether any frontend inherits from this section.
    pub(crate) frontend: bool,
}
