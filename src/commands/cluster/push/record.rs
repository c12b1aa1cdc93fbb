//! Reads and writes a checkout's [`Record`] for the site that receives a push.

use super::describe;
use crate::cli::message::note;
use crate::commands::client::Target;
use lb_push::commands::NodeDescription;
use lb_push::disk::config_file::Inventory;
use lb_push::disk::record::{Record, UNNAMED_SITE};
use std::path::Path;

/// Returns the site's name if it is safe as a file name. The node, which chooses it, may be on another machine.
fn site(inventory: &Inventory) -> Option<&str> {
    inventory
        .site
        .as_deref()
        .filter(|site| !site.is_empty() && site.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

pub(super) fn read(checkout: &Path, inventory: &Inventory) -> Option<Record> {
    let named = site(inventory).and_then(|site| Record::read(checkout, site));
    named.or_else(|| Record::read(checkout, UNNAMED_SITE))
}

/// Records that `checkout` has been pushed. `description` is from before that push.
pub(super) fn write(checkout: &Path, target: &Target, description: NodeDescription, record: &Record) {
    // A site gets its name with its first version.
    let description =
        if description.inventory.site.is_some() { Ok(description) } else { describe(target, "") };
    let result = description
        .and_then(|description| record.write(checkout, site(&description.inventory).unwrap_or(UNNAMED_SITE)));
    if let Err(error) = result {
        note(&format!(
            "The push is not recorded in your copy: {error}. Use --base {} for the next one.",
            record.version
        ));
    }
}
