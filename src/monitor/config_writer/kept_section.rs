//! Refuses the changes that cannot work because the hidden copy of the `cluster` section (see [`kept`]) belongs to no
//! version. Each load overwrites the copy, so a return to a configuration without a section keeps the newer one.

use super::{ConfigWriter, Error};
use crate::channel::ConfigHost;
use crate::cli::Options;
use crate::load::HostWorld;
use crate::load::cluster::kept;
use haproxy_cfg_parser::Source;
use lb_push::Digest;
use lb_push::disk::config_file::{Participation, Request};

const ROLLBACK_KEEPS_SECTION: &str = "Nothing was changed: that version has no 'cluster' section, so the running one would \
    stay. To change the section, edit it and run 'lb cluster push'. To roll back everything else, use --force.";

impl ConfigWriter {
    /// Returns the digest of the copy, unless the running files have a section.
    pub(super) fn read_kept_section(&self) -> Option<Digest> {
        let world = HostWorld::new(&Options::default());
        let sources =
            Vec::from_iter(self.running_sources.iter().map(|(_, text)| Source::new("", text.clone())));
        let copy = kept::copy(&self.tree.path, &sources, &world).ok()?;
        Some(kept::digest(copy, &world))
    }

    /// Fails if the version `digest` is a rollback that takes the section out of the configuration, or a push that
    /// brings in a changed one. A forced `request` passes.
    pub(super) fn check_section_move(
        &mut self,
        request: &Request,
        digest: &Digest,
        host: &mut dyn ConfigHost,
    ) -> Result<(), Error> {
        let world = HostWorld::new(&Options::default());
        let is_affected = if request.is_rollback() {
            self.running_sources.first().is_some_and(|(_, text)| has_section(text))
                && kept::copy(&self.tree.path, &[], &world).is_ok()
        } else {
            self.kept_section.is_some()
        };
        if request.force || !is_affected {
            return Ok(());
        }

        let plan = self.plan(digest, Participation::Sender)?;
        let config = plan.changes().config;
        if request.is_rollback() {
            return if has_section(&config) { Ok(()) } else { Err(ROLLBACK_KEEPS_SECTION.to_owned().into()) };
        }
        if !has_section(&config) {
            return Ok(());
        }

        // Parsing reads the files that the text names, which only a valid push may do.
        self.validate(&plan, host)?;
        if self.kept_section == Some(kept::digest(Source::new("", config), &world)) {
            return Ok(());
        }
        Err(format!(
            "Nothing was changed: the pushed 'cluster' section differs from the one in {}, which a failed trial could \
             not restore. First push your file with that file appended unchanged, and then push your changes.",
            kept::path(&self.tree.path).display()
        )
        .into())
    }
}

fn has_section(config: &[u8]) -> bool {
    kept::has_section(&[Source::new("", config.to_vec())])
}
