//! A database for trying and testing lb where PostgreSQL is not installed. Use PostgreSQL itself in
//! production.
//!
//! It implements version 3 of PostgreSQL's wire protocol on top of an embedded SQLite file, with
//! PostgreSQL's transaction semantics. `psql`, `pg_isready`, drivers and a load balancer's
//! `option pgsql-check` work with it. The SQL dialect is SQLite's; errors carry PostgreSQL's
//! SQLSTATE codes.
//!
//! There is one account, authenticated with SCRAM-SHA-256, and no encryption, so use it only on
//! loopback and private networks. The password is read from the environment, where other users
//! cannot see it.

mod auth;
mod backup;
mod cancel;
mod file;
mod limited;
mod scram;
mod server;
mod session;
mod sqlstate;
mod statement;
mod value;
mod wire;

use server::Settings;
use std::error::Error;
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

const USAGE: &str = "\
usage: lb-example-db [OPTION...]
  --listen ADDRESS        listen address (127.0.0.1:5432)
  --file FILE             database file (notes.db)
  --user NAME             name of the only account (app)
  --max-connections N     maximum concurrent clients (100)
  --backup FILE           write a snapshot of the database to FILE and exit; works while a server is running
  --restore FILE          restore the database from FILE and exit; works while a server is running
The password is read from the DB_PASSWORD environment variable. On SIGTERM, the server waits up to five
seconds for open transactions and then exits.";

struct Options {
    listen: String,
    file: PathBuf,
    user: String,
    max_connections: usize,
    /// Backup or restore job to run instead of the server.
    job: Option<Job>,
}

enum Job {
    /// Write the database to this file.
    Backup(PathBuf),
    /// Restore the database from this file.
    Restore(PathBuf),
}

fn options() -> Result<Option<Options>, lexopt::Error> {
    use lexopt::prelude::{Long, Short, ValueExt as _};
    let mut options = Options {
        listen: "127.0.0.1:5432".into(),
        file: "notes.db".into(),
        user: "app".into(),
        max_connections: 100,
        job: None,
    };
    let mut arguments = lexopt::Parser::from_env();
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("listen") => options.listen = arguments.value()?.string()?,
            Long("file") => options.file = arguments.value()?.into(),
            Long("user") => options.user = arguments.value()?.string()?,
            Long("max-connections") => options.max_connections = arguments.value()?.parse()?,
            Long("backup") => options.job = Some(Job::Backup(arguments.value()?.into())),
            Long("restore") => options.job = Some(Job::Restore(arguments.value()?.into())),
            Long("help") | Short('h') => return Ok(None),
            other => return Err(other.unexpected()),
        }
    }
    Ok(Some(options))
}

#[tokio::main(flavor = "multi_thread", worker_threads = 2)]
async fn main() -> ExitCode {
    let options = match options() {
        Ok(Some(options)) => options,
        Ok(None) => {
            println!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("lb-example-db: {error}\n{USAGE}");
            return ExitCode::from(2);
        }
    };

    let result = match &options.job {
        None => run(options).await,
        Some(Job::Backup(to)) => backup::take(&options.file, to).map_err(Into::into),
        Some(Job::Restore(from)) => backup::restore(from, &options.file).map_err(Into::into),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("lb-example-db: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(options: Options) -> Result<(), Box<dyn Error>> {
    let password = std::env::var("DB_PASSWORD").map_err(|_| "DB_PASSWORD is not set")?;
    if password.is_empty() {
        return Err("DB_PASSWORD is empty".into());
    }
    let account = auth::Account::new(&options.user, &password)?;
    file::create_private(&options.file)?;
    // Opening the file at startup reports errors early and runs crash recovery.
    let startup_session = session::Session::open(&options.file)
        .map_err(|error| format!("cannot open {}: {error}", options.file.display()))?;
    let listener = TcpListener::bind(&options.listen)
        .await
        .map_err(|error| format!("cannot listen on {}: {error}", options.listen))?;

    let (stop, stopping) = watch::channel(false);
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    tokio::spawn(async move {
        tokio::select! { _ = terminate.recv() => {}, _ = interrupt.recv() => {} }
        stop.send_replace(true);
    });

    eprintln!("database on {}, in {}", listener.local_addr()?, options.file.display());
    let settings = Settings { file: options.file, account, max_connections: options.max_connections };
    server::serve(listener, settings, stopping).await;
    Ok(startup_session.close()?)
}
