//! The life of one server: it leads, or it copies who leads and follows, and takes over when it may.

use crate::installation::{Installation, Running};
use crate::page::{Page, Role};
use crate::roster::{Claim, Roster};
use crate::synchrony::{Act, Seen, Synchrony};
use std::error::Error;
use std::fs;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tokio_postgres::types::Type;
use tokio_postgres::{Client, Config, NoTls};

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// How often it looks around.
const PAUSE: Duration = Duration::from_millis(100);
/// How long an answer of PostgreSQL's may take.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// How long PostgreSQL may take to start, or a standby to take over: it may have much to replay.
const START_LIMIT: Duration = Duration::from_secs(60);
/// The superuser.
const ADMIN: &str = "admin";

/// The settings of a server.
#[derive(Debug)]
pub struct Settings {
    /// Its name.
    pub name: String,
    /// The other one's.
    pub peer: String,
    /// Where the other one listens.
    pub peer_address: SocketAddr,
    /// Where it listens.
    pub listen: SocketAddr,
    /// The folder that both servers share.
    pub folder: PathBuf,
    /// Whether it may make the first database.
    pub found: bool,
}

#[derive(Debug)]
enum Place {
    /// PostgreSQL does not run.
    Outside,
    Standby,
    Primary(Synchrony),
}

/// One server.
pub struct Node {
    settings: Settings,
    installation: Installation,
    roster: Roster,
    page: Page,
    /// The superuser's password.
    password: String,
    data: PathBuf,
    start: Instant,
    place: Place,
    server: Option<Running>,
    client: Option<Client>,
    /// The present obstacle, so that it is said once.
    trouble: String,
}

impl Node {
    /// Starts nothing yet.
    ///
    /// # Errors
    /// That PostgreSQL is not installed, or the folder cannot be used.
    pub fn new(settings: Settings, page: Page) -> Outcome<Self> {
        let password = std::env::var("PGPASSWORD").map_err(|_| "PGPASSWORD is not in the environment")?;
        let installation = Installation::find(&settings.folder)?;
        // PostgreSQL has its data folder as its current one.
        let folder = fs::canonicalize(&settings.folder)?;
        Ok(Self {
            roster: Roster::open(&folder)?,
            data: folder.join(&settings.name),
            settings,
            installation,
            page,
            password,
            start: Instant::now(),
            place: Place::Outside,
            server: None,
            client: None,
            trouble: String::new(),
        })
    }

    /// Lives until PostgreSQL ends by itself.
    ///
    /// # Errors
    /// How it has ended, and what keeps it from starting.
    pub async fn run(&mut self) -> Outcome {
        loop {
            if let Some(how) = self.server.as_mut().and_then(Running::ended) {
                return Err(format!("PostgreSQL has ended ({how})").into());
            }
            match self.place {
                Place::Outside => self.enter().await?,
                Place::Standby => self.follow().await?,
                Place::Primary(synchrony) => {
                    let looked = self.lead(synchrony).await;
                    self.tell(looked);
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Ends PostgreSQL in order.
    pub async fn stop(&mut self) {
        self.client = None;
        if let Some(mut server) = self.server.take() {
            server.tell_to_end();
            server.end().await;
        }
    }

    /// Starts PostgreSQL as what it may be now, if anything.
    async fn enter(&mut self) -> Outcome {
        match self.roster.claim(&self.settings.name)? {
            Claim::Ours => self.take_over().await,
            Claim::New if self.settings.found => {
                self.make().await?;
                self.roster.write(&[&self.settings.name])?;
                self.take_over().await
            }
            Claim::New | Claim::Incomplete => Ok(self.roster.release()?),
            // What it has may be all that is left, if who leads dies now. So it waits until it counts no more.
            Claim::Taken if self.is_complete()? => Ok(()),
            Claim::Taken => {
                let copied = self.copy().await;
                if copied.is_ok() {
                    self.start_server().await?;
                    self.place = Place::Standby;
                    eprintln!("{} follows {}", self.settings.name, self.settings.peer);
                }
                self.tell(copied);
                Ok(())
            }
        }
    }

    async fn follow(&mut self) -> Outcome {
        match self.roster.claim(&self.settings.name)? {
            Claim::Ours => return self.take_over().await,
            Claim::Taken => {}
            Claim::New | Claim::Incomplete => self.roster.release()?,
        }
        let asked = self.ask("SELECT 1").await;
        if asked.is_ok() {
            self.page.set(Role::Standby { complete: self.is_complete()? });
        }
        self.tell(asked);
        Ok(())
    }

    /// Leads. The lock is ours, and we have all that was acknowledged.
    async fn take_over(&mut self) -> Outcome {
        // From here on transactions may be acknowledged that nobody else has.
        self.roster.write(&[&self.settings.name])?;
        if self.server.is_none() {
            self.start_server().await?;
        }
        self.wait_for(false).await?;
        self.ask("ALTER SYSTEM SET synchronous_standby_names = ''").await?;
        self.ask("SELECT pg_reload_conf()").await?;
        if self.recovers().await? {
            self.ask("SELECT pg_promote(false)").await?;
            self.wait_for(true).await?;
        }
        self.place = Place::Primary(Synchrony::default());
        self.page.set(Role::Primary);
        eprintln!("{} leads", self.settings.name);
        self.make_account().await
    }

    /// Looks after the standby, and whether PostgreSQL still answers.
    async fn lead(&mut self, mut synchrony: Synchrony) -> Outcome {
        let sql = "SELECT sync_state = 'sync', pg_wal_lsn_diff(replay_lsn, '0/0')::int8, \
                   pg_wal_lsn_diff(pg_current_wal_lsn(), '0/0')::int8 \
                   FROM pg_stat_replication WHERE application_name = $1 AND state = 'streaming' AND replay_lsn IS NOT NULL";
        let peer = self.settings.peer.clone();
        let client = self.client().await?;
        let rows = timeout(ANSWER_LIMIT, client.query_typed(sql, &[(&peer, Type::TEXT)])).await??;
        self.page.set(Role::Primary);
        let seen = rows.first().map(|row| -> Outcome<Seen> {
            Ok(Seen { awaited: row.try_get(0)?, shown: row.try_get(1)?, written: row.try_get(2)? })
        });
        let acts = synchrony.look(self.start.elapsed(), seen.transpose()?);
        for act in acts {
            match act {
                Act::List { standby: true } => {
                    self.roster.write(&[&self.settings.name, &peer])?;
                    eprintln!("{peer} has all, and may lead");
                }
                Act::List { standby: false } => {
                    self.roster.write(&[&self.settings.name])?;
                    // Should the next act fail: commits still wait for the standby, and it is listed again if it returns.
                    self.place = Place::Primary(Synchrony::Settling(self.start.elapsed()));
                    eprintln!("{peer} is away: nobody waits for it, and it may not lead");
                }
                Act::Await(standby) => {
                    let names = if *standby { &*peer } else { "" };
                    self.ask(&format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'")).await?;
                    self.ask("SELECT pg_reload_conf()").await?;
                }
            }
        }
        self.place = Place::Primary(synchrony);
        Ok(())
    }

    fn is_complete(&self) -> Outcome<bool> {
        let names = self.roster.complete()?.unwrap_or_default();
        Ok(names.contains(&self.settings.name))
    }

    /// Makes an empty database. What was begun and not finished is made anew.
    async fn make(&self) -> Outcome {
        let (part, word) = (self.data.with_extension("part"), self.data.with_extension("word"));
        remove(&part)?;
        let mut file = {
            use std::os::unix::fs::OpenOptionsExt as _;
            fs::OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(&word)?
        };
        writeln!(file, "{}", self.password)?;
        self.installation.give(&word)?;
        let mut command = self.installation.command("initdb");
        command.args(["-A", "scram-sha-256", "-E", "UTF8", "--locale", "C.UTF-8", "-U", ADMIN, "--pwfile"]);
        let made = Running::start(command.arg(&word).arg("-D").arg(&part))?.end().await;
        fs::remove_file(&word)?;
        self.put(&part, made.success(), "initdb has failed")
    }

    /// Copies the primary's data over ours.
    async fn copy(&self) -> Outcome {
        let peer = self.settings.peer_address;
        // It may need some more seconds to start; pg_basebackup would say so each time.
        drop(timeout(ANSWER_LIMIT, TcpStream::connect(peer)).await??);
        let part = self.data.with_extension("part");
        remove(&part)?;
        let mut command = self.installation.command("pg_basebackup");
        command.args(["-h", &peer.ip().to_string(), "-p", &peer.port().to_string(), "-U", ADMIN]);
        let copied = Running::start(command.args(["-w", "-R", "-c", "fast", "-D"]).arg(&part))?.end().await;
        self.put(&part, copied.success(), "the primary cannot be copied yet")
    }

    /// Puts finished data in its place.
    fn put(&self, part: &Path, good: bool, otherwise: &'static str) -> Outcome {
        if !good {
            return Err(otherwise.into());
        }
        remove(&self.data)?;
        Ok(fs::rename(part, &self.data)?)
    }

    async fn start_server(&mut self) -> Outcome {
        let mut command = self.installation.command("postgres");
        let listen = self.settings.listen;
        command.arg("-D").arg(&self.data).args([
            "-h",
            &listen.ip().to_string(),
            "-p",
            &listen.port().to_string(),
        ]);
        for setting in [
            &*format!("cluster_name={}", self.settings.name),
            "unix_socket_directories=",
            // A commit is acknowledged once the standby shows it: reads may go to either.
            "synchronous_commit=remote_apply",
            "wal_sender_timeout=5s",
            "wal_receiver_timeout=5s",
            "wal_retrieve_retry_interval=500ms",
        ] {
            command.args(["-c", setting]);
        }
        // All processes of PostgreSQL keep it open, and with it the lock.
        command.stdin(self.roster.share()?);
        self.server = Some(Running::start(&mut command)?);
        self.wait_for(false).await
    }

    /// Waits until PostgreSQL answers, and takes writes if it is to.
    async fn wait_for(&mut self, primary: bool) -> Outcome {
        let begin = Instant::now();
        loop {
            let answer = self.recovers().await;
            if answer.as_ref().is_ok_and(|recovers| !primary || !recovers) {
                return Ok(());
            }
            if let Some(how) = self.server.as_mut().and_then(Running::ended) {
                return Err(format!("PostgreSQL has ended ({how})").into());
            }
            if begin.elapsed() > START_LIMIT {
                return Err(answer.err().unwrap_or_else(|| "PostgreSQL does not take over".into()));
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Whether the server is a standby.
    async fn recovers(&mut self) -> Outcome<bool> {
        let client = self.client().await?;
        let rows = timeout(ANSWER_LIMIT, client.query_typed("SELECT pg_is_in_recovery()", &[])).await??;
        Ok(rows.first().ok_or("no answer")?.try_get(0)?)
    }

    /// The application's account and database, where they are missing.
    async fn make_account(&mut self) -> Outcome {
        let rows =
            self.client().await?.query_typed("SELECT 1 FROM pg_roles WHERE rolname = 'app'", &[]).await?;
        if rows.is_empty() {
            let password =
                std::env::var("DB_PASSWORD").map_err(|_| "DB_PASSWORD is not in the environment")?;
            let sql = format!("CREATE ROLE app LOGIN PASSWORD '{}'", password.replace('\'', "''"));
            timeout(START_LIMIT, self.client().await?.simple_query(&sql)).await??;
        }
        let rows = self
            .client()
            .await?
            .query_typed("SELECT 1 FROM pg_database WHERE datname = 'notes'", &[])
            .await?;
        if rows.is_empty() {
            // Copying the template database waits for the disk.
            timeout(START_LIMIT, self.client().await?.simple_query("CREATE DATABASE notes OWNER app"))
                .await??;
        }
        Ok(())
    }

    async fn ask(&mut self, sql: &str) -> Outcome {
        let client = self.client().await?;
        timeout(ANSWER_LIMIT, client.simple_query(sql)).await??;
        Ok(())
    }

    /// The superuser's connection to our own server.
    async fn client(&mut self) -> Outcome<&Client> {
        if self.client.as_ref().is_none_or(Client::is_closed) {
            let mut config = Config::new();
            let (host, port) = (self.settings.listen.ip().to_string(), self.settings.listen.port());
            config.host(host).port(port).user(ADMIN).password(&self.password).dbname("postgres");
            let (client, connection) = timeout(ANSWER_LIMIT, config.connect(NoTls)).await??;
            tokio::spawn(connection);
            self.client = Some(client);
        }
        self.client.as_ref().ok_or_else(|| "no connection".into())
    }

    /// Says what is in the way, once, and that it is gone.
    fn tell(&mut self, done: Outcome) {
        let trouble = done.err().map(|error| error.to_string()).unwrap_or_default();
        if trouble != self.trouble {
            eprintln!(
                "{}: {}",
                self.settings.name,
                if trouble.is_empty() { "all is well again" } else { &trouble }
            );
            self.trouble = trouble;
        }
    }
}

/// Removes a folder, if there is one.
fn remove(folder: &Path) -> std::io::Result<()> {
    if folder.exists() { fs::remove_dir_all(folder) } else { Ok(()) }
}
