//! Black-box tests of the database binary. They connect with a Rust driver, `psql` and HAProxy's health
//! check, and they send signals to the process.

mod backup;
mod clients;
mod durability;
mod limits;
mod queries;
mod transactions;

use lb_harness::{Launch, Proxy, loopback};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;
use tempfile::TempDir;
use tokio_postgres::{Client, Config, NoTls};

const PASSWORD: &str = "a password";
/// Time allowed for the server process to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A running server and the directory that holds its database file.
struct Database {
    program: Proxy,
    addr: SocketAddr,
    dir: TempDir,
}

impl Database {
    fn start(options: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let addr = loopback::free_port().unwrap();
        Self { program: launch(addr, dir.path(), options), addr, dir }
    }

    /// Waits for the server to exit, then restarts it with the same address and file.
    fn restart(&mut self) {
        self.program.wait(EXIT_TIMEOUT).unwrap();
        self.program = launch(self.addr, self.dir.path(), &[]);
    }

    async fn connect(&self) -> Client {
        connect(self.addr, "app", PASSWORD).await.unwrap()
    }
}

fn launch(addr: SocketAddr, folder: &Path, options: &[&str]) -> Proxy {
    let mut launch = Launch::server(crate::built("lb-example-db"))
        .env("DB_PASSWORD", PASSWORD)
        .arg("--listen")
        .arg(addr.to_string())
        .arg("--file")
        .arg(folder.join("test.db"))
        .listening_on(addr);
    for option in options {
        launch = launch.arg(option);
    }
    launch.start().unwrap()
}

async fn connect(addr: SocketAddr, user: &str, password: &str) -> Result<Client, tokio_postgres::Error> {
    let mut config = Config::new();
    config.host(addr.ip().to_string()).port(addr.port()).user(user).password(password).dbname("notes");
    let (client, connection) = config.connect(NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Returns the SQLSTATE of a server error, or "none" for other errors.
fn code(error: &tokio_postgres::Error) -> &str {
    error.code().map_or("none", tokio_postgres::error::SqlState::code)
}
