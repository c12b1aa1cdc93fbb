//! The files that a running configuration reads or writes after privileges are dropped.

use super::Plan;
use crate::module;
use crate::privileged::Grants;

/// Lists the file operations that the privileged monitor process must perform on behalf of the unprivileged
/// worker that runs the configuration `plan`.
#[doc(hidden)]
pub fn grants(plan: &Plan) -> Grants {
    let mut grants = Grants::default();
    module::all().iter().filter_map(|module| module.grants).for_each(|add| add(plan, &mut grants));
    grants
}
