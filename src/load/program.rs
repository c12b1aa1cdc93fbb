//! `program` sections, in the form in which the master receives them.

use super::ProgramError;
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::{Config, Program};
use haproxy_cfg_parser::raw;
use nix::unistd::{Group, User};
use serde::{Deserialize, Serialize};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// A `program` section, as the master receives it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ProgramSettings {
    pub(crate) name: String,
    command: Vec<String>,
    user: Option<String>,
    group: Option<String>,
    pub(crate) kept_on_reload: bool,
}

impl From<&Program> for ProgramSettings {
    fn from(section: &Program) -> Self {
        let Program { name, command, user, group, kept_on_reload, .. } = section.clone();
        let command = command.iter().map(|word| raw::text(word).into_owned()).collect();
        Self { name, command, user, group, kept_on_reload }
    }
}

/// Checks that the user and group of each program exist.
pub(crate) fn check_identities(config: &Config) -> Result<(), ProgramError> {
    for section in &config.programs {
        if let Err(source) = command(&section.into()) {
            return Err(ProgramError { name: section.name.clone(), source });
        }
    }
    Ok(())
}

/// Builds the command that starts the program under its user and group.
pub(crate) fn command(section: &ProgramSettings) -> io::Result<Command> {
    let words = Vec::from_iter(section.command.iter().cloned().map(ByteString::from));
    let (program, args) = words.split_first().ok_or(io::ErrorKind::InvalidInput)?;
    let mut command = lb_wire::process::program(program.as_path());
    command.args(args.iter().map(ByteString::as_os_str));

    let unknown = |kind: &str, name: &str| io::Error::other(format!("cannot find {kind} id for '{name}'"));
    if let Some(name) = &section.user {
        let user = User::from_name(name)?.ok_or_else(|| unknown("user", name))?;
        command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
    }
    if let Some(name) = &section.group {
        let group = Group::from_name(name)?.ok_or_else(|| unknown("group", name))?;
        command.gid(group.gid.as_raw());
    }
    Ok(command)
}
