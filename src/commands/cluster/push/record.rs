//! A checkout's record of its last push to each cluster, by which a node detects that the checkout lacks another push.

use super::describe;
use crate::cli::message::note;
use crate::commands::client::Target;
use lb_push::commands::NodeDescription;
use lb_push::disk::config_file::{Inventory, RECORD_DIRECTORY, UNNAMED_SITE, write_record};
use std::path::Path;

/// Returns the site's name if it is safe as a file name. The node, which chooses it, may be on another machine.
fn site(inventory: &Inventory) -> Option<&str> {
    inventory
        .site
        .as_deref()
        .filter(|site| !site.is_empty() && site.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

/// Returns the version of the last push from `checkout`.
pub(super) fn read(checkout: &Path, inventory: &Inventory) -> Option<u64> {
    let read =
        |site| std::fs::read_to_string(checkout.join(RECORD_DIRECTORY).join(site)).ok()?.trim().parse().ok();
    site(inventory).and_then(read).or_else(|| read(UNNAMED_SITE))
}

/// Records that `checkout` has been pushed as `version`. `description` is from before that push.
pub(super) fn write(checkout: &Path, target: &Target, description: NodeDescription, version: u64) {
    // A site gets its name with its first version.
    let description =
        if description.inventory.site.is_some() { Ok(description) } else { describe(target, "") };
    let result = description.and_then(|description| {
        write_record(checkout, site(&description.inventory).unwrap_or(UNNAMED_SITE), version)
    });
    if let Err(error) = result {
        note(&format!(
            "The push is not recorded in your copy: {error}. Use --base {version} for the next one."
        ));
    }
}
