//! Database servers for the application under test.

use lb_harness::host::Need;
use lb_harness::{Launch, Proxy, loopback, skip};
use nix::unistd::{Uid, User, chown};
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

pub const PASSWORD: &str = "a password";

/// A running `lb-example-db` process.
pub struct ExampleDb {
    pub program: Proxy,
    pub addr: SocketAddr,
    dir: TempDir,
}

impl ExampleDb {
    pub fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let addr = loopback::free_port().unwrap();
        let program = Self::launch(addr, dir.path());
        Self { program, addr, dir }
    }

    pub fn restart(&mut self) {
        self.program = Self::launch(self.addr, self.dir.path());
    }

    pub fn url(&self) -> String {
        format!("postgresql://app@{}/notes", self.addr)
    }

    fn launch(addr: SocketAddr, folder: &Path) -> Proxy {
        let launch =
            Launch::server(crate::built("lb-example-db")).env("DB_PASSWORD", PASSWORD).listening_on(addr);
        let launch = launch.arg("--listen").arg(addr.to_string()).arg("--file").arg(folder.join("notes.db"));
        launch.start().unwrap()
    }
}

/// A Debian PostgreSQL server with a temporary data directory.
pub struct PostgreSql {
    server: Child,
    pub addr: SocketAddr,
    _dir: TempDir,
}

impl PostgreSql {
    /// Starts the server, or returns `None` if PostgreSQL is not installed or cannot run as its own user.
    pub fn start() -> Option<Self> {
        let Some(programs) = postgres_bin_dir() else {
            skip::missing_tool("not installed: postgres (apt-get install postgresql)");
            return None;
        };
        let folder = tempfile::tempdir().unwrap();
        let addr = loopback::free_port().unwrap();
        let data = folder.path().join("data");
        let password_file = folder.path().join("word");
        std::fs::write(&password_file, PASSWORD).unwrap();

        // PostgreSQL refuses to run as root, so use the `postgres` user that its package creates.
        let user = Uid::effective().is_root().then(|| User::from_name("postgres").unwrap().unwrap());
        if user.is_some() && !skip::unless(&[Need::Root]) {
            return None;
        }
        let as_user = |program: &str| {
            let mut command = Command::new(programs.join(program));
            if let Some(user) = &user {
                command.uid(user.uid.as_raw()).gid(user.gid.as_raw());
            }
            command.current_dir(folder.path()).stdin(Stdio::null());
            command
        };
        if let Some(user) = &user {
            for path in [folder.path(), &password_file] {
                chown(path, Some(user.uid), Some(user.gid)).unwrap();
            }
        }

        let initdb = as_user("initdb")
            .args([
                "--no-sync",
                "-E",
                "UTF8",
                "--locale",
                "C.UTF-8",
                "-A",
                "scram-sha-256",
                "-U",
                "app",
                "--pwfile",
            ])
            .arg(&password_file)
            .arg("-D")
            .arg(&data)
            .output()
            .unwrap();
        assert!(initdb.status.success(), "{}", String::from_utf8_lossy(&initdb.stderr));

        let server = as_user("postgres")
            .arg("-D")
            .arg(&data)
            .args(["-h", &addr.ip().to_string(), "-p", &addr.port().to_string(), "-k", "", "-F"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        Some(Self { server, addr, _dir: folder })
    }

    /// Returns the URL of the default `postgres` database.
    pub fn url(&self) -> String {
        format!("postgresql://app@{}/postgres", self.addr)
    }
}

impl Drop for PostgreSql {
    fn drop(&mut self) {
        // SIGQUIT is PostgreSQL's "immediate shutdown". Errors mean that the server has already exited.
        let pid = nix::unistd::Pid::from_raw(i32::try_from(self.server.id()).unwrap());
        let _ = nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGQUIT);
        let _ = self.server.wait();
    }
}

/// Returns the `bin` directory of the newest installed PostgreSQL, which Debian does not put in
/// `PATH`.
fn postgres_bin_dir() -> Option<PathBuf> {
    let versions = std::fs::read_dir("/usr/lib/postgresql").ok()?;
    let folders = versions.filter_map(|entry| Some(entry.ok()?.path().join("bin")));
    folders.filter(|folder| folder.join("postgres").is_file() && folder.join("initdb").is_file()).max()
}
