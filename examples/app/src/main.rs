//! The application tier: an HTTP API for a shared notebook, backed by any PostgreSQL server.
//!
//! | request | response |
//! |---|---|
//! | `POST /api/notes` `{"title", "body", "id"}` | 201, the note, and its URL in `Location`; 409 if another note has the ID |
//! | `GET /api/notes?limit=&after=&q=` | `{"notes": [...], "next": ...}`, newest first; pass `next` as `after` for the next page |
//! | `GET /api/notes/{id}` | the note |
//! | `PUT /api/notes/{id}` `{"title", "body", "version"}` | the note; 409 if the version is stale |
//! | `DELETE /api/notes/{id}` | 204 |
//! | `GET /health` | 200, or 503 while draining; for load balancer health checks |
//! | `GET /ready` | 200 if the database responds, otherwise 503; for operators |
//!
//! Errors have the body `{"error": {"code", "message"}}`: 400 `invalid`, 404 `not_found`, 409
//! `conflict`, 413 `too_large`, 503 `unavailable` with `Retry-After`. A write that returned 503 may
//! or may not have been applied. `id` is optional: a client that sends one, such as a UUIDv7 without its
//! hyphens, can repeat the request, and the note is stored once.
//!
//! A request outlasts a restart of the database: the load balancer holds the new connection until the database is
//! back, and the application repeats a query whose connection has failed.

mod api;
mod notes;
mod problem;
mod schema;

use axum::http::HeaderName;
use deadpool_postgres::{Manager, ManagerConfig, Pool, RecyclingMethod, Runtime};
use lb_example_service::{Draining, Service};
use std::error::Error;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::sleep;
use tokio_postgres::{Config, NoTls};

const USAGE: &str = "\
usage: lb-example-app [OPTION...]
  --listen ADDRESS        listen address (127.0.0.1:8091)
  --name NAME             value of the X-App response header (app1)
  --database URL          postgresql://USER@HOST:PORT/DATABASE (postgresql://app@127.0.0.1:5432/notes)
  --reads URL             database for reads, such as a synchronous standby (same as --database)
  --pool N                maximum connections per database (8)
  --drain SECONDS         how long /health returns 503 before shutdown (3)
If the URL has no password, it is read from the DB_PASSWORD environment variable.";

/// Timeout for the TCP connection to the database.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

struct Options {
    service: Service,
    database: Config,
    reads: Option<Config>,
    pool: usize,
}

fn options() -> Result<Option<Options>, lexopt::Error> {
    use lexopt::prelude::{Long, Short, ValueExt as _};
    let mut service = Service {
        listen: "127.0.0.1:8091".into(),
        name: "app1".into(),
        header: HeaderName::from_static("x-app"),
        drain: Duration::from_secs(3),
        draining: Draining::default(),
    };
    let mut database: Config = "postgresql://app@127.0.0.1:5432/notes".parse().map_err(|_| "URL")?;
    let mut reads = None;
    let mut pool = 8;

    let mut arguments = lexopt::Parser::from_env();
    while let Some(argument) = arguments.next()? {
        match argument {
            Long("listen") => service.listen = arguments.value()?.string()?,
            Long("name") => service.name = arguments.value()?.string()?,
            Long("database") => database = arguments.value()?.parse()?,
            Long("reads") => reads = Some(arguments.value()?.parse()?),
            Long("pool") => pool = arguments.value()?.parse()?,
            Long("drain") => service.drain = Duration::from_secs(arguments.value()?.parse()?),
            Long("help") | Short('h') => return Ok(None),
            other => return Err(other.unexpected()),
        }
    }
    Ok(Some(Options { service, database, reads, pool }))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let options = match options() {
        Ok(Some(options)) => options,
        Ok(None) => {
            println!("{USAGE}");
            return ExitCode::SUCCESS;
        }
        Err(error) => {
            eprintln!("lb-example-app: {error}\n{USAGE}");
            return ExitCode::from(2);
        }
    };

    match run(options).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("lb-example-app: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(options: Options) -> Result<(), Box<dyn Error>> {
    let Options { service, database, reads, pool } = options;
    let writes = self::pool(database, pool, &service.name)?;
    let reads = match reads {
        Some(config) => self::pool(config, pool, &service.name)?,
        None => writes.clone(),
    };

    // The database may start after this process; requests get 503 until it does.
    tokio::spawn(migrate(writes.clone()));
    let app = api::App { writes, reads, draining: service.draining.clone() };
    service.run(api::routes(app)).await?;
    Ok(())
}

/// Builds a pool of at most `size` database connections.
fn pool(mut database: Config, size: usize, name: &str) -> Result<Pool, deadpool_postgres::BuildError> {
    if database.get_password().is_none()
        && let Ok(password) = std::env::var("DB_PASSWORD")
    {
        database.password(password);
    }
    database.connect_timeout(CONNECT_TIMEOUT);
    database.application_name(name);

    // `Fast` only checks whether the connection is closed; a test query on each use would double
    // the round trips.
    let recycle = ManagerConfig { recycling_method: RecyclingMethod::Fast };
    Pool::builder(Manager::from_config(database, NoTls, recycle))
        .max_size(size)
        .runtime(Runtime::Tokio1)
        // A login waits in the load balancer's queue while the database is down.
        .create_timeout(Some(api::REQUEST_TIMEOUT))
        .build()
}

async fn migrate(pool: Pool) {
    loop {
        let attempt = async { schema::migrate(&mut pool.get().await?).await };
        match attempt.await {
            Ok(()) => return,
            Err(problem::Problem::Unavailable(cause) | problem::Problem::Broken(cause)) => {
                eprintln!("schema migration failed, retrying: {cause}");
            }
            Err(_) => eprintln!("schema migration failed, retrying"),
        }
        sleep(Duration::from_millis(500)).await;
    }
}
