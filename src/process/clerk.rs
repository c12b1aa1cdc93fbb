//! The config writer, which runs in the privileged process. On request of the unprivileged cluster
//! node, it replaces the configuration file with a pushed version and reloads it.

use super::master_cli::Reloaded;
use crate::cli::Options;
use haproxy_cfg_parser::model::Config;
use lb_cluster::files::clerk::{self, Order, Report};
use lb_cluster::files::shelf::Shelf;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

/// The config writer's socket to the cluster node, and the configuration file with its backup.
pub(crate) struct Clerk {
    socket: UnixStream,
    shelf: Shelf,
}

/// Operations that the config writer needs from its host process.
pub(crate) trait Office {
    /// Validates `text` as the configuration. Returns the warnings on success and the errors on
    /// failure.
    fn check(&mut self, text: Vec<u8>) -> Result<String, String>;
    /// Reloads the configuration from disk.
    fn reload(&mut self) -> Reloaded;
}

impl Clerk {
    /// Creates the node's handle and the config writer, or returns `None` unless `shared-config` is
    /// on.
    ///
    /// # Errors
    /// Fails if the socket pair cannot be created.
    pub(super) fn hire(options: &Options, config: &Config) -> io::Result<Option<(clerk::Clerk, Self)>> {
        let cluster = config.cluster.as_ref().filter(|cluster| cluster.shared_config);
        let Some((cluster, path)) = cluster.zip(options.files.first()) else { return Ok(None) };
        let (ours, socket) = clerk::pair()?;
        Ok(Some((ours, Self { socket, shelf: Shelf::new(path, Path::new(&cluster.data_dir)) })))
    }

    /// Records that the configuration was reloaded by something other than a push.
    pub(super) fn loaded(&mut self) {
        self.shelf.loaded();
    }

    /// Handles one request from the cluster node. Returns `false` if the node has closed the
    /// socket.
    pub(super) fn serve(&mut self, office: &mut impl Office) -> bool {
        let Ok(order) = clerk::receive(&self.socket) else { return false };
        let done = match order {
            Order::Look => self.shelf.standing().map(Report::Standing),
            Order::Read => self.shelf.text().map(Report::Text).map_err(|error| error.to_string()),
            Order::Check(text) => self.shelf.rehearse().and_then(|()| office.check(text)).map(Report::Done),
            Order::Install(number, text) => self.install(number, &text, office).map(Report::Done),
            Order::Restore => self.shelf.restore().and_then(|()| self.load(office)).map(Report::Done),
        };
        clerk::answer(&self.socket, &done.unwrap_or_else(Report::Failed)).is_ok()
    }

    fn install(&mut self, number: u64, text: &[u8], office: &mut impl Office) -> Result<String, String> {
        self.shelf.install(number, text)?;
        let loaded = self.load(office);
        let noted = if loaded.is_ok() { self.shelf.settle() } else { self.shelf.restore() };
        match (loaded, noted) {
            (Ok(said), Ok(())) => Ok(said),
            // The new version is running even though recording it failed, so report that as a
            // warning.
            (Ok(said), Err(why)) => Ok(format!("{said}{why}\n")),
            (Err(why), Ok(())) => Err(why),
            (Err(why), Err(other)) => Err(format!("{why}{other}\n")),
        }
    }

    /// Reloads the configuration file and returns the warnings and errors that the reload logged.
    fn load(&mut self, office: &mut impl Office) -> Result<String, String> {
        let Reloaded { success, logs } = office.reload();
        let troubles: String =
            logs.split_inclusive('\n').filter(|line| !line.starts_with("[NOTICE]")).collect();
        if success {
            self.shelf.loaded();
            Ok(troubles)
        } else {
            Err(troubles)
        }
    }
}

impl AsFd for Clerk {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};
    use std::fs;

    /// Stub host that can reload any file except one that contains "unloadable".
    struct Reader(std::path::PathBuf);

    impl Office for Reader {
        fn check(&mut self, text: Vec<u8>) -> Result<String, String> {
            if text == b"bad" { Err("no".to_owned()) } else { Ok(String::new()) }
        }

        fn reload(&mut self) -> Reloaded {
            let success = fs::read_to_string(&self.0).unwrap() != "unloadable";
            Reloaded { success, logs: "[NOTICE] a\n[ALERT] b\n".to_owned() }
        }
    }

    #[test]
    fn what_cannot_be_loaded_leaves_the_file_as_it_was() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("haproxy.cfg");
        fs::write(&path, "first").unwrap();
        let text = format!(
            "cluster a\n node x 127.0.0.1:1\n data-dir {}\n secret-file f\n shared-config on\n",
            home.path().display()
        );
        let (config, _) = parse(&[Source::new("a.cfg", text)], &SystemWorld::default());
        let options = Options { files: vec![path.clone()], ..Options::default() };
        let (ours, mut clerk) = Clerk::hire(&options, &config).unwrap().unwrap();
        let asked = [
            Order::Check(b"bad".to_vec()),
            Order::Install(1, b"unloadable".to_vec()),
            Order::Install(2, b"second".to_vec()),
            Order::Restore,
        ];
        let node = std::thread::spawn(move || {
            asked.map(|order| match ours.ask(&order) {
                Ok(Report::Done(said)) => Ok(said),
                Err(why) => Err(why),
                other => panic!("{other:?}"),
            })
        });
        let mut texts = Vec::new();
        while clerk.serve(&mut Reader(path.clone())) {
            texts.push(fs::read_to_string(&path).unwrap());
        }
        assert_eq!(texts, ["first", "first", "second", "first"]);
        let trouble = || "[ALERT] b\n".to_owned();
        assert_eq!(node.join().unwrap(), [Err("no".into()), Err(trouble()), Ok(trouble()), Ok(trouble())]);
        let alone = Config::default();
        assert!(Clerk::hire(&options, &alone).unwrap().is_none());
    }
}
