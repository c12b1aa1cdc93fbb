//! The files that a running configuration reads or writes after privileges are dropped.

use crate::base::privileged::Grants;
use crate::model::module;
use crate::model::plan::Plan;

/// Lists the file operations that the configuration `plan` needs after the worker process drops its
/// privileges. A privileged parent process (the monitor) performs them for the worker.
pub fn grants(plan: &Plan) -> Grants {
    let mut grants = Grants::default();
    for add in module::all().iter().filter_map(|module| module.grants) {
        add(plan, &mut grants);
    }
    grants
}
