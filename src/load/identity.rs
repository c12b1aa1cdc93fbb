//! Privilege dropping for the worker: `user`, `group`, `uid`, `gid` and `chroot` (HAProxy manual,
//! section 3.1).

use crate::sys::{FileId, file_id};
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::{Class, Config, Global};
use haproxy_cfg_parser::{Diagnostic, Severity, setting};
use nix::sys::prctl;
use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit, setrlimit};
use nix::unistd::{Gid, Group, Uid, User, chdir, chroot, getgroups, mkdtemp, setgid, setgroups, setuid};
use std::io;

/// The capabilities that `setcap` accepts, with their bit numbers (capabilities(7)).
const CAPABILITIES: [(&str, u32); 4] =
    [("cap_net_bind_service", 10), ("cap_net_admin", 12), ("cap_net_raw", 13), ("cap_sys_admin", 21)];

/// Raises the limits on core files as far as the process may.
fn allow_core_files() -> nix::Result<()> {
    for resource in [Resource::RLIMIT_FSIZE, Resource::RLIMIT_CORE] {
        if setrlimit(resource, RLIM_INFINITY, RLIM_INFINITY).is_err() {
            let (_, hard) = getrlimit(resource)?;
            setrlimit(resource, hard, hard)?;
        }
    }
    Ok(())
}

/// The argument of `chroot`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Jail {
    /// `/`, which needs no privileges.
    None,
    /// `auto`: an empty directory without a name.
    Anonymous,
    /// `opportunistic`: like `auto`, without a message if that is impossible.
    Opportunistic,
    Directory,
}

impl Jail {
    pub(super) fn of(root: &ByteString) -> Self {
        match root.as_path().to_str() {
            Some("/") => Self::None,
            Some("auto") => Self::Anonymous,
            Some("opportunistic") => Self::Opportunistic,
            _ => Self::Directory,
        }
    }
}

/// Makes a deleted directory the root directory. Nobody can create a file in it.
fn enter_anonymous_jail() -> io::Result<()> {
    // Test the privilege first, so that a process without it keeps its working directory.
    chroot("/")?;
    let directory = mkdtemp(&std::env::temp_dir().join("lb.XXXXXX"))?;
    let directory = std::path::absolute(directory)?;
    let entered = chdir(&directory);
    std::fs::remove_dir(&directory)?;
    entered?;
    Ok(chroot(".")?)
}

/// Applies `chroot ROOT`. `lb -c` cannot know the privileges of a start, so `auto` without them is only a warning.
fn enter_jail(root: &ByteString, warn: &impl Fn(&str)) -> nix::Result<()> {
    match Jail::of(root) {
        Jail::None => chdir("/"),
        Jail::Directory => chroot(root.as_path()).and_then(|()| chdir("/")),
        Jail::Opportunistic => {
            _ = enter_anonymous_jail();
            Ok(())
        }
        Jail::Anonymous => {
            if let Err(error) = enter_anonymous_jail() {
                warn(&format!(
                    "'chroot auto' has no effect: {error}. It needs CAP_SYS_CHROOT and a writable temporary directory."
                ));
            }
            Ok(())
        }
    }
}

/// User, group and root directory of the worker. An ID of 0 means no change, as in HAProxy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Identity {
    user: Option<Uid>,
    group: Option<Gid>,
    root: Option<ByteString>,
    /// The directory that `root` named when it was resolved.
    root_id: Option<FileId>,
}

impl Identity {
    /// Resolves the configured user and group names to IDs.
    ///
    /// # Errors
    /// Fails if a name does not exist on the system.
    pub(crate) fn resolve(config: &Config) -> Result<Self, Diagnostic> {
        let global = &config.global;
        let user = match &global.user {
            Some(name) => match User::from_name(name) {
                Ok(Some(user)) => Some(user.uid),
                other => return Err(unknown_name_error(config, "user", name, other.err())),
            },
            None => global.uid.map(Uid::from_raw),
        };
        let group = match &global.group {
            Some(name) => match Group::from_name(name) {
                Ok(Some(group)) => Some(group.gid),
                other => return Err(unknown_name_error(config, "group", name, other.err())),
            },
            None => global.gid.map(Gid::from_raw),
        };

        Ok(Self {
            user: user.filter(|id| id.as_raw() != 0),
            group: group.filter(|id| id.as_raw() != 0),
            root: global.chroot.clone(),
            root_id: global.chroot.as_ref().and_then(|root| file_id(root.as_path())),
        })
    }

    /// Returns whether the worker keeps its user, group and root directory.
    pub(crate) fn is_unchanged(&self) -> bool {
        *self == Self::default()
    }

    /// Drops privileges permanently. Only the capabilities that `setcap` lists remain. Without
    /// `insecure-setuid-wanted`, neither this process nor its children can regain the others.
    ///
    /// # Errors
    /// Returns HAProxy's message for the step that failed. The process must then exit.
    pub(crate) fn assume(&self, global: &Global, warn: impl Fn(&str)) -> Result<(), String> {
        let is_dumpable = global.get(setting::SET_DUMPABLE).unwrap_or(global.has(setting::SET_DUMPABLE));
        if is_dumpable && allow_core_files().is_err() {
            warn("Failed to raise the maximum size of core files.");
        }

        let kept = CAPABILITIES.iter().filter(|(name, _)| global.keeps_capability(name));
        let capabilities = kept.fold(0, |mask, (_, bit)| mask | 1 << bit);
        let cannot_keep = |error: io::Error| format!("Cannot keep the capabilities of 'setcap': {error}.");
        if let Err(error) = prctl::set_keepcaps(capabilities != 0)
            && capabilities != 0
        {
            return Err(cannot_keep(error.into()));
        }

        // The user changes last, because the other steps need root.
        if let Some(root) = &self.root {
            enter_jail(root, &warn).map_err(|_| format!("Cannot chroot({}).", root.display()))?;
        }
        if let Some(group) = self.group {
            let supplementary = getgroups().is_ok_and(|groups| !groups.is_empty());
            if supplementary && setgroups(&[]).is_err() {
                warn(
                    "Failed to drop supplementary groups. Using 'gid'/'group' without \
                     'uid'/'user' is generally useless.",
                );
            }
            setgid(group).map_err(|_| format!("Cannot set gid {group}."))?;
        }
        if let Some(user) = self.user {
            setuid(user).map_err(|_| format!("Cannot set uid {user}."))?;
        }

        if capabilities != 0 && !Uid::effective().is_root() {
            let has_all = crate::sys::set_capabilities(capabilities).map_err(cannot_keep)?;
            if !has_all {
                warn("lb was started without some of the capabilities in 'setcap'.");
            }
        }

        // Changing the user has made the process non-dumpable.
        if is_dumpable && prctl::set_dumpable(true).is_err() {
            warn("Failed to set the dumpable flag, no core will be dumped.");
        }
        if !global.has(setting::INSECURE_SETUID_WANTED) {
            prctl::set_no_new_privs().map_err(|error| format!("Cannot set no_new_privs: {error}."))?;
        }
        Ok(())
    }
}

/// Returns HAProxy's diagnostic for a user or group that does not exist.
fn unknown_name_error(config: &Config, keyword: &str, name: &str, error: Option<nix::Error>) -> Diagnostic {
    let place = config
        .uses
        .first(|word| word.class == Class::Keyword && word.section == "global" && word.name == keyword)
        .map(|used| used.place);
    let start = place.as_ref().map_or_else(String::new, |place| format!("config : parsing [{place}] : "));
    let (number, text) = error.map_or((0, "Success"), |error| (error as i32, error.desc()));
    Diagnostic {
        help: Some(format!("create the {keyword}, or specify an existing one")),
        ..Diagnostic::new(
            Severity::Alert,
            place,
            format!("{start}cannot find {keyword} id for '{name}' ({number}:{text})"),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_names_are_refused() {
        let mut config = Config::default();
        config.global.user = Some("no-such-user-here".into());
        let message = Identity::resolve(&config).map_err(|diagnostic| diagnostic.message);
        assert_eq!(message, Err("cannot find user id for 'no-such-user-here' (0:Success)".into()));
    }

    #[test]
    fn root_or_unset_ids_change_nothing() {
        let mut config = Config::default();
        assert!(Identity::resolve(&config).is_ok_and(|identity| identity.is_unchanged()));
        config.global.uid = Some(0);
        config.global.group = Some("root".into());
        assert!(Identity::resolve(&config).is_ok_and(|identity| identity.is_unchanged()));
        config.global.chroot = Some("/".into());
        assert!(Identity::resolve(&config).is_ok_and(|identity| !identity.is_unchanged()));
    }
}
