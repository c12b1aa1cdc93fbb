//! What a checkout is based on: its [`Record`] for the site that receives a push, and its git commit.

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

/// Returns the committer's time of `HEAD`, or `None` unless git can read `checkout`. Ancestry would be more exact, but a
/// pipeline's clone is often shallow.
pub(super) fn commit_time(checkout: &Path) -> Option<u64> {
    let mut git = lb_wire::process::program("git");
    git.arg("-C").arg(checkout).args(["rev-list", "--max-count=1", "--timestamp", "HEAD", "--"]);
    let output = git.output().ok().filter(|output| output.status.success())?;
    str::from_utf8(&output.stdout).ok()?.split(' ').next()?.parse().ok()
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
