//! Installs a configuration sent by `lb cluster push`: replaces the configuration file and reloads it. The
//! cluster node has no privileges, so it asks this code, which runs in the privileged process.

use super::master_cli::ReloadOutcome;
use crate::cli::Options;
use haproxy_cfg_parser::model::Config;
use lb_cluster::files::config_file::ConfigFile;
use lb_cluster::files::writer::{self, Order, Report};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

/// The config writer's socket to the cluster node, and the configuration file with its backup.
pub(crate) struct ConfigWriter {
    socket: UnixStream,
    file: ConfigFile,
}

/// Checks and reloads the configuration on behalf of the config writer.
pub(crate) trait ConfigHost {
    /// Validates `text` as the configuration. Returns the warnings on success and the errors on
    /// failure.
    fn check(&mut self, text: Vec<u8>) -> Result<String, String>;
    /// Reloads the configuration from disk.
    fn reload(&mut self) -> ReloadOutcome;
}

impl ConfigWriter {
    /// Creates both ends of the channel for pushed configurations: the cluster node's handle and the config
    /// writer. Returns `None` unless `shared-config` is on.
    ///
    /// # Errors
    /// Fails if the socket pair cannot be created.
    pub(super) fn create(
        options: &Options,
        config: &Config,
    ) -> io::Result<Option<(writer::ConfigWriter, Self)>> {
        let cluster = config.cluster.as_ref().filter(|cluster| cluster.shared_config);
        let Some((cluster, path)) = cluster.zip(options.files.first()) else { return Ok(None) };
        let (ours, socket) = writer::pair()?;
        Ok(Some((ours, Self { socket, file: ConfigFile::new(path, Path::new(&cluster.data_dir)) })))
    }

    /// Records the file's current content as the running configuration, after a reload that was not caused
    /// by `lb cluster push`.
    pub(super) fn loaded(&mut self) {
        self.file.loaded();
    }

    /// Records `text` as the running configuration, although the file has other content.
    pub(super) fn runs(&mut self, text: Vec<u8>) {
        self.file.set_running(text);
    }

    /// Handles one request from the cluster node. Returns `false` if the node has closed the
    /// socket.
    pub(super) fn serve(&mut self, host: &mut impl ConfigHost) -> bool {
        let Ok(order) = writer::receive(&self.socket) else { return false };
        let done = match order {
            Order::Look => self.file.status().map(Report::Standing),
            Order::Read => self.file.text().map(Report::Text).map_err(|error| error.to_string()),
            Order::Check(text) => {
                self.file.check_replaceable().and_then(|()| host.check(text)).map(Report::Done)
            }
            Order::Install(number, text) => self.install(number, &text, host).map(Report::Done),
            Order::Restore => self.file.restore().and_then(|()| self.load(host)).map(Report::Done),
        };
        writer::answer(&self.socket, &done.unwrap_or_else(Report::Failed)).is_ok()
    }

    fn install(&mut self, number: u64, text: &[u8], host: &mut impl ConfigHost) -> Result<String, String> {
        self.file.install(number, text)?;
        let loaded = self.load(host);
        let noted = if loaded.is_ok() { self.file.settle() } else { self.file.restore() };
        match (loaded, noted) {
            (Ok(warnings), Ok(())) => Ok(warnings),
            // The new configuration is running, but recording that fact on disk failed. Report success, and
            // add the error as a warning.
            (Ok(warnings), Err(why)) => Ok(format!("{warnings}{why}\n")),
            (Err(why), Ok(())) => Err(why),
            (Err(why), Err(other)) => Err(format!("{why}{other}\n")),
        }
    }

    /// Reloads the configuration file and returns the warnings and errors that the reload logged.
    fn load(&mut self, host: &mut impl ConfigHost) -> Result<String, String> {
        let ReloadOutcome { success, logs } = host.reload();
        let problems: String =
            logs.split_inclusive('\n').filter(|line| !line.starts_with("[NOTICE]")).collect();
        if success {
            self.file.loaded();
            Ok(problems)
        } else {
            Err(problems)
        }
    }
}

impl AsFd for ConfigWriter {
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

    /// Stand-in for the running proxy. Its reload fails if the configuration file contains "unloadable".
    struct StubHost(std::path::PathBuf);

    impl ConfigHost for StubHost {
        fn check(&mut self, text: Vec<u8>) -> Result<String, String> {
            if text == b"bad" { Err("no".to_owned()) } else { Ok(String::new()) }
        }

        fn reload(&mut self) -> ReloadOutcome {
            let success = fs::read_to_string(&self.0).unwrap() != "unloadable";
            ReloadOutcome { success, logs: "[NOTICE] a\n[ALERT] b\n".to_owned() }
        }
    }

    #[test]
    fn failed_reload_restores_the_previous_file() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join("haproxy.cfg");
        fs::write(&path, "first").unwrap();
        let text = format!(
            "cluster a\n node x 127.0.0.1:1\n data-dir {}\n secret-file f\n shared-config on\n",
            home.path().display()
        );
        let (config, _) = parse(&[Source::new("a.cfg", text)], &SystemWorld::default());
        let options = Options { files: vec![path.clone()], ..Options::default() };
        let (ours, mut clerk) = ConfigWriter::create(&options, &config).unwrap().unwrap();
        let asked = [
            Order::Check(b"bad".to_vec()),
            Order::Install(1, b"unloadable".to_vec()),
            Order::Install(2, b"second".to_vec()),
            Order::Restore,
        ];
        let node = std::thread::spawn(move || {
            asked.map(|order| match ours.request(&order) {
                Ok(Report::Done(warnings)) => Ok(warnings),
                Err(why) => Err(why),
                other => panic!("{other:?}"),
            })
        });
        let mut texts = Vec::new();
        while clerk.serve(&mut StubHost(path.clone())) {
            texts.push(fs::read_to_string(&path).unwrap());
        }
        assert_eq!(texts, ["first", "first", "second", "first"]);
        let trouble = || "[ALERT] b\n".to_owned();
        assert_eq!(node.join().unwrap(), [Err("no".into()), Err(trouble()), Ok(trouble()), Ok(trouble())]);
        let alone = Config::default();
        assert!(ConfigWriter::create(&options, &alone).unwrap().is_none());
    }
}
