//! Named `defaults` sections, retained as templates for backends created at run time.

use super::{Place, Proxy};

/// A named `defaults` section (manual 4).
#[derive(Clone, Debug)]
pub struct NamedDefaults {
    /// Name of the section.
    pub name: String,
    /// Location of the section header.
    pub place: Place,
    /// Settings of the `defaults` section. They are the same as a proxy's, so the `Proxy` type is reused.
    pub(crate) base: Box<Proxy>,
    /// Whether any frontend inherits from this section.
    pub(crate) frontend: bool,
}
