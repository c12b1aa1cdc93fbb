//! Resolves the scripts of the `cluster` section: their accounts, and the VIP groups to which they apply.

use haproxy_cfg_parser::model::{Cluster, GroupState, Scoped, ScriptUser};
use lb_vip::notify::{State, StateScript};
use lb_vip::track::{Account, Script};
use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// The executable of a script.
pub(crate) struct Program {
    pub(super) keyword: &'static str,
    pub(super) name: String,
}

impl Program {
    /// Returns a message if the program is missing or not executable.
    pub(crate) fn problem(&self) -> Option<String> {
        let Self { keyword, name } = self;
        let is_executable =
            |path: &Path| path.metadata().is_ok_and(|file| file.is_file() && file.mode() & 0o111 != 0);
        let exists = if name.contains('/') {
            is_executable(Path::new(name))
        } else {
            let search = std::env::var_os("PATH").unwrap_or_else(|| "/bin:/usr/bin".into());
            std::env::split_paths(&search).any(|directory| is_executable(&directory.join(name)))
        };
        if exists {
            return None;
        }
        Some(format!(
            "the '{keyword}' program '{name}' is missing or not executable; correct its path or permissions."
        ))
    }
}

/// A node's track scripts and state scripts.
#[derive(Default)]
pub(super) struct Scripts {
    /// The account of `script-user`.
    pub(super) account: Option<Account>,
    tracked: Vec<Scoped<(Script, Option<Account>)>>,
    states: Vec<Scoped<StateScript>>,
}

impl Scripts {
    /// Looks up the account of each script of the node `node`. The error names an unknown user or group.
    pub(super) fn resolve(cluster: &Cluster, node: &str) -> Result<Self, String> {
        let account = |own: Option<&ScriptUser>| {
            let user = own.or(cluster.script_user.as_ref());
            user.map(|user| Account::find(&user.user, user.group.as_deref())).transpose()
        };

        let mut scripts = Self { account: account(None)?, ..Self::default() };
        for Scoped { vip, value: script } in &cluster.scripts {
            let account = account(script.user.as_ref())?;
            let script = Script {
                words: script.words.clone(),
                node: node.to_owned(),
                interval: script.interval,
                limit: script.timeout,
                rise: script.rise,
                fall: script.fall,
            };
            scripts.tracked.push(Scoped { vip: *vip, value: (script, account) });
        }

        for Scoped { vip, value: script } in &cluster.state_scripts {
            let state = match script.state {
                GroupState::Master => State::Master,
                GroupState::Backup => State::Backup,
                GroupState::Fault => State::Fault,
                GroupState::Stop => State::Stop,
            };
            let account = account(script.user.as_ref())?;
            let value = StateScript {
                state,
                words: script.words.clone(),
                node: node.to_owned(),
                limit: script.timeout,
                account,
            };
            scripts.states.push(Scoped { vip: *vip, value });
        }
        Ok(scripts)
    }

    /// Returns the track scripts without `for`, whose results all groups share.
    pub(super) fn tracked_by_all(&self) -> Vec<(Script, Option<Account>)> {
        self.tracked.iter().filter(|script| script.vip.is_none()).map(|script| script.value.clone()).collect()
    }

    /// Returns the track scripts that apply only to the group of `vips`.
    pub(super) fn tracked_by(&self, vips: &[IpAddr]) -> Vec<(Script, Option<Account>)> {
        let own = self.tracked.iter().filter(|script| script.vip.is_some());
        own.filter_map(|script| script.of(vips).cloned()).collect()
    }

    /// Returns the state scripts of the group of `vips`.
    pub(super) fn states_of(&self, vips: &[IpAddr]) -> Vec<StateScript> {
        self.states.iter().filter_map(|script| script.of(vips).cloned()).collect()
    }

    /// Returns the keyword and executable of each script.
    pub(super) fn programs(&self) -> impl Iterator<Item = (&'static str, &String)> {
        let keyword = |state| match state {
            State::Master => "notify-master",
            State::Backup => "notify-backup",
            State::Fault => "notify-fault",
            State::Stop => "notify-stop",
        };
        let tracked = self.tracked.iter().map(|script| ("track-script", &script.value.0.words));
        let states = self.states.iter().map(move |script| (keyword(script.value.state), &script.value.words));
        tracked.chain(states).filter_map(|(keyword, words)| Some((keyword, words.first()?)))
    }
}
