//! Per-client session: SQLite connection, transaction state and limits. Every call blocks.

use crate::sqlstate::{error, from_sqlite};
use crate::statement::{self, StatementKind};
use crate::value::{self, Column};
use pgwire::api::portal::Format;
use pgwire::api::results::{DataRowEncoder, FieldInfo};
use pgwire::error::{PgWireError, PgWireResult};
use pgwire::messages::data::DataRow;
use rusqlite::functions::{Context, FunctionFlags};
use rusqlite::limits::Limit;
use rusqlite::types::Value;
use rusqlite::{CachedStatement, Connection, InterruptHandle};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// Maximum time that a writer waits for the write lock.
const BUSY_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum run time of one statement.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a value, in bytes.
const MAX_VALUE_BYTES: i32 = 1 << 20;
/// Maximum size of a result set, in bytes.
const MAX_RESULT_BYTES: usize = 8 << 20;
/// Number of SQLite VM instructions between checks of the statement deadline.
const DEADLINE_CHECK_STEPS: i32 = 10_000;

/// A statement that SQLite has parsed successfully.
#[derive(Clone, Debug)]
pub struct Prepared {
    pub sql: Arc<str>,
    pub kind: StatementKind,
    /// Columns of the result set.
    pub columns: Vec<Column>,
    /// Number of bind parameters.
    pub parameters: usize,
}

/// Result of executing a statement.
#[derive(Debug)]
pub enum Outcome {
    /// The command tag, the row description and the returned rows.
    Rows(&'static str, Arc<Vec<FieldInfo>>, Vec<DataRow>),
    /// The command tag and the number of affected rows.
    Changed(&'static str, usize),
    /// The command tag of a statement that has no row count.
    Done(&'static str),
    /// A transaction was opened.
    Begun,
    /// The transaction ended. Holds the command tag, `COMMIT` or `ROLLBACK`.
    Ended(&'static str),
    /// The statement was empty.
    Nothing,
}

/// A session's transaction state, following PostgreSQL's semantics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transaction {
    /// No transaction: each statement sees the latest committed data.
    None,
    /// A transaction opened automatically by the first statement that writes. It is committed at the end of
    /// the `Query` message or, in the extended protocol, at the next `Sync`.
    Implicit,
    /// An explicit transaction, opened with `BEGIN`.
    Open,
    /// An explicit transaction after an error: already rolled back, and accepting only `COMMIT` or
    /// `ROLLBACK`.
    Failed,
}

/// One client's connection to the SQLite file.
#[derive(Debug)]
pub struct Session {
    database: Connection,
    transaction: Transaction,
    /// Deadline of the running statement, in milliseconds since `start`.
    deadline: Arc<AtomicU64>,
    start: Instant,
}

/// Replaces SQLite's `lower`, which converts only ASCII. As in PostgreSQL, each character is converted on its own.
fn lower(arguments: &Context<'_>) -> rusqlite::Result<Option<String>> {
    let text: Option<String> = arguments.get(0)?;
    Ok(text.map(|text| text.chars().flat_map(char::to_lowercase).collect()))
}

impl Session {
    /// Opens the database file, creating it if necessary.
    ///
    /// # Errors
    /// Returns SQLite's error.
    pub fn open(file: &Path) -> rusqlite::Result<Self> {
        let mut database = Connection::open(file)?;
        // Sync the WAL before acknowledging a commit, so that the commit survives a process or
        // machine crash.
        database.pragma_update(None, "journal_mode", "WAL")?;
        database.pragma_update(None, "synchronous", "FULL")?;
        database.pragma_update(None, "foreign_keys", true)?;
        database.busy_timeout(BUSY_TIMEOUT)?;
        database.set_limit(Limit::SQLITE_LIMIT_LENGTH, MAX_VALUE_BYTES)?;
        database.set_limit(Limit::SQLITE_LIMIT_ATTACHED, 0)?;
        let flags = FunctionFlags::SQLITE_UTF8
            | FunctionFlags::SQLITE_DETERMINISTIC
            | FunctionFlags::SQLITE_INNOCUOUS;
        database.create_scalar_function("lower", 1, flags, lower)?;

        let start = Instant::now();
        let deadline = Arc::new(AtomicU64::new(u64::MAX));
        let limit = Arc::clone(&deadline);
        database.progress_handler(
            DEADLINE_CHECK_STEPS,
            Some(move || elapsed_millis(start) > limit.load(Ordering::Relaxed)),
        )?;
        Ok(Self { database, transaction: Transaction::None, deadline, start })
    }

    /// Checkpoints the WAL and closes the connection. SQLite removes the WAL if no other connection
    /// is left.
    ///
    /// # Errors
    /// Returns SQLite's error. No data is lost: the next start replays the WAL.
    pub fn close(self) -> rusqlite::Result<()> {
        self.database.query_row("PRAGMA wal_checkpoint(TRUNCATE)", (), |_| Ok(()))?;
        self.database.close().map_err(|(_, error)| error)
    }

    /// Returns a handle that interrupts the running statement from another thread.
    pub fn interrupt_handle(&self) -> InterruptHandle {
        self.database.get_interrupt_handle()
    }

    /// Returns the transaction state.
    pub fn transaction(&self) -> Transaction {
        self.transaction
    }

    /// Aborts the transaction after an error. Rolls back immediately, so that other sessions do not
    /// wait for its locks.
    pub fn fail(&mut self) {
        self.roll_back();
        self.transaction = match self.transaction {
            Transaction::Open | Transaction::Failed => Transaction::Failed,
            Transaction::None | Transaction::Implicit => Transaction::None,
        };
    }

    /// Commits the implicit transaction, if any, at the end of a query message or at `Sync`.
    ///
    /// # Errors
    /// Fails if the commit fails, in which case the transaction is rolled back.
    pub fn finish(&mut self) -> PgWireResult<()> {
        if self.transaction == Transaction::Implicit { self.commit() } else { Ok(()) }
    }

    fn commit(&mut self) -> PgWireResult<()> {
        let result = self.execute_sql("COMMIT");
        if result.is_err() {
            self.roll_back();
        }
        self.transaction = Transaction::None;
        result
    }

    /// Rolls back, unless SQLite has already done so, for example after a full disk or an
    /// interrupted write.
    fn roll_back(&self) {
        if !self.database.is_autocommit() {
            // On failure, closing the connection discards the uncommitted changes.
            let _ = self.database.execute("ROLLBACK", ());
        }
    }

    /// Parses one statement without running it.
    ///
    /// # Errors
    /// SQLSTATE 42601 for a syntax error or multiple statements, 0A000 for an unsupported
    /// statement.
    pub fn prepare(&mut self, sql: &str) -> PgWireResult<Prepared> {
        let parts = statement::split(sql);
        let sql = match *parts {
            [] => "",
            [one] => one,
            _ => return Err(error("42601", "cannot insert multiple commands into a prepared statement")),
        };
        let kind = kind(sql)?;
        self.refuse_if_failed(kind)?;

        let mut columns = Vec::new();
        let mut parameters = 0;
        if matches!(kind, StatementKind::Select | StatementKind::Change(_) | StatementKind::Define(_)) {
            let statement = self.database.prepare_cached(sql).map_err(|error| from_sqlite(&error))?;
            columns = self::columns(&statement);
            parameters = statement.parameter_count();
        }
        Ok(Prepared { sql: sql.into(), kind, columns, parameters })
    }

    /// Runs a prepared statement.
    ///
    /// # Errors
    /// Returns SQLite's error, or SQLSTATE 54000 if the result is too large.
    pub fn execute(
        &mut self,
        prepared: &Prepared,
        values: &[Value],
        format: &Format,
    ) -> PgWireResult<Outcome> {
        self.refuse_if_failed(prepared.kind)?;
        self.run(prepared.kind, &prepared.sql, values, Some((&prepared.columns, format)))
    }

    /// Runs the statements in `sql`, stopping at the first error. Statements outside an explicit
    /// transaction share one implicit transaction.
    pub fn execute_all(&mut self, sql: &str) -> Vec<PgWireResult<Outcome>> {
        let mut outcomes = Vec::new();
        for part in statement::split(sql) {
            let outcome = kind(part).and_then(|kind| {
                self.refuse_if_failed(kind)?;
                self.run(kind, part, &[], None)
            });
            let failed = outcome.is_err();
            outcomes.push(outcome);
            if failed {
                self.fail();
                return outcomes;
            }
        }

        if let Err(error) = self.finish() {
            // The commit failed. PostgreSQL reports that as the result of the last statement, so do the same.
            outcomes.pop();
            outcomes.push(Err(error));
        }
        outcomes
    }

    /// Rejects every statement except `COMMIT` and `ROLLBACK` while the transaction is aborted.
    fn refuse_if_failed(&self, kind: StatementKind) -> PgWireResult<()> {
        if self.transaction == Transaction::Failed
            && !matches!(kind, StatementKind::Commit | StatementKind::Rollback | StatementKind::Empty)
        {
            let message = "current transaction is aborted, commands ignored until end of transaction block";
            return Err(error("25P02", message));
        }
        Ok(())
    }

    /// Runs one statement. In the extended protocol, `result_layout` has the expected columns and format.
    fn run(
        &mut self,
        kind: StatementKind,
        sql: &str,
        values: &[Value],
        result_layout: Option<(&[Column], &Format)>,
    ) -> PgWireResult<Outcome> {
        match kind {
            StatementKind::Select => self.query("SELECT", sql, values, result_layout),
            StatementKind::Change(tag) => {
                self.begin_implicitly()?;
                self.query(tag, sql, values, result_layout)
            }
            StatementKind::Define(tag) => {
                self.begin_implicitly()?;
                self.execute_sql(sql)?;
                Ok(Outcome::Done(tag))
            }
            StatementKind::Begin { read_only } => {
                if self.transaction == Transaction::None {
                    // Take the write lock up front, so that the transaction waits for other writers
                    // instead of failing on a conflict later.
                    self.execute_sql(if read_only { "BEGIN DEFERRED" } else { "BEGIN IMMEDIATE" })?;
                }
                // If an implicit transaction is already open, `BEGIN` makes it explicit and keeps its
                // changes.
                if self.transaction != Transaction::Open {
                    self.transaction = Transaction::Open;
                    self.set_read_only(read_only)?;
                }
                Ok(Outcome::Begun)
            }
            StatementKind::Commit if self.transaction != Transaction::Failed => {
                if self.transaction != Transaction::None {
                    self.set_read_only(false)?;
                    self.commit()?;
                }
                Ok(Outcome::Ended("COMMIT"))
            }
            StatementKind::Commit | StatementKind::Rollback => {
                self.roll_back();
                self.transaction = Transaction::None;
                self.set_read_only(false)?;
                Ok(Outcome::Ended("ROLLBACK"))
            }
            StatementKind::Set => Ok(Outcome::Done("SET")),
            StatementKind::Empty => Ok(Outcome::Nothing),
        }
    }

    /// Opens a transaction for statements that the client sent without `BEGIN`. Does nothing if one is
    /// already open.
    fn begin_implicitly(&mut self) -> PgWireResult<()> {
        if self.transaction == Transaction::None {
            self.execute_sql("BEGIN IMMEDIATE")?;
            self.transaction = Transaction::Implicit;
        }
        Ok(())
    }

    fn set_read_only(&self, read_only: bool) -> PgWireResult<()> {
        self.database.pragma_update(None, "query_only", read_only).map_err(|error| from_sqlite(&error))
    }

    fn execute_sql(&self, sql: &str) -> PgWireResult<()> {
        self.reset_deadline();
        self.database.execute(sql, ()).map_err(|error| from_sqlite(&error))?;
        Ok(())
    }

    fn query(
        &self,
        tag: &'static str,
        sql: &str,
        values: &[Value],
        result_layout: Option<(&[Column], &Format)>,
    ) -> PgWireResult<Outcome> {
        let sqlite = |error: rusqlite::Error| from_sqlite(&error);
        self.reset_deadline();
        let mut statement = self.database.prepare_cached(sql).map_err(sqlite)?;
        if statement.parameter_count() != values.len() {
            let message = format!(
                "{} parameters are bound, but the statement has {}",
                values.len(),
                statement.parameter_count()
            );
            return Err(error("08P01", message));
        }

        for (index, value) in values.iter().enumerate() {
            // Look up `$n` by name. Its SQLite index need not be `n`, because SQLite numbers parameters in
            // order of first appearance.
            let sqlite_index = statement.parameter_index(&format!("${}", index + 1)).map_err(sqlite)?;
            statement.raw_bind_parameter(sqlite_index.unwrap_or(index + 1), value).map_err(sqlite)?;
        }

        let columns = columns(&statement);
        if columns.is_empty() {
            return Ok(Outcome::Changed(tag, statement.raw_execute().map_err(sqlite)?));
        }
        let (columns, format) = result_layout.unwrap_or((&columns, &Format::UnifiedText));
        if columns.len() != statement.column_count() {
            return Err(error("0A000", "cached plan must not change result type"));
        }

        let fields = Arc::new(value::fields(columns, format));
        let mut rows = Vec::new();
        let mut size = 0;
        let mut cursor = statement.raw_query();
        while let Some(row) = cursor.next().map_err(sqlite)? {
            let mut encoder = DataRowEncoder::new(Arc::clone(&fields));
            for (index, column) in columns.iter().enumerate() {
                value::encode(&mut encoder, column, row.get_ref(index).map_err(sqlite)?)?;
            }
            let row = encoder.finish()?;
            size += row.data.len() + size_of::<DataRow>();
            if size > MAX_RESULT_BYTES {
                return Err(error("54000", format!("the result is larger than {MAX_RESULT_BYTES} bytes")));
            }
            rows.push(row);
        }
        Ok(Outcome::Rows(tag, fields, rows))
    }

    fn reset_deadline(&self) {
        let limit =
            elapsed_millis(self.start) + u64::try_from(STATEMENT_TIMEOUT.as_millis()).unwrap_or(u64::MAX);
        self.deadline.store(limit, Ordering::Relaxed);
    }
}

fn kind(sql: &str) -> PgWireResult<StatementKind> {
    statement::kind(sql).map_err(|words| -> PgWireError {
        error("0A000", format!("\"{words}\" is not supported by this server"))
    })
}

fn columns(statement: &CachedStatement<'_>) -> Vec<Column> {
    let columns = statement.columns();
    let column = |column: rusqlite::Column<'_>| Column {
        name: column.name().to_owned(),
        kind: value::declared(column.decl_type()),
    };
    columns.map(column).collect()
}

fn elapsed_millis(start: Instant) -> u64 {
    u64::try_from(start.elapsed().as_millis()).unwrap_or(u64::MAX)
}
