//! Storage operations on notes, in SQL that both PostgreSQL and SQLite accept.
//!
//! Every parameter is sent with its type, so a statement takes one round trip and leaves no
//! prepared statement on the connection.

use crate::problem::Problem;
use deadpool_postgres::Client;
use serde::{Deserialize, Serialize};
use std::time::SystemTime;
use tokio_postgres::Row;
use tokio_postgres::types::Type;
use uuid::Uuid;

/// Maximum length of a title, in characters.
const MAX_TITLE_CHARS: usize = 200;
/// Maximum length of a note's body, in characters.
const MAX_BODY_CHARS: usize = 10_000;

/// Column list of a note, in the order that `note_from_row` reads them.
macro_rules! columns {
    () => {
        "id, title, body, version, created, updated"
    };
}

/// A stored note.
#[derive(Debug, Serialize)]
pub struct Note {
    /// 32 hexadecimal digits, by which the notes are sorted. A UUIDv7 sorts them by creation time.
    pub id: String,
    pub title: String,
    pub body: String,
    /// Version of the note. It starts at 1 and every update increments it.
    pub version: i64,
    /// Creation time, in milliseconds since the Unix epoch.
    pub created: i64,
    /// Time of the last write, in milliseconds since the Unix epoch.
    pub updated: i64,
}

/// The client-supplied fields of a note.
#[derive(Debug, Deserialize)]
pub struct Draft {
    /// Title of the note, at most 200 characters and not blank.
    pub title: String,
    /// Text of the note, at most 10,000 characters.
    #[serde(default)]
    pub body: String,
}

/// One page of the note list, newest first.
#[derive(Debug, Serialize)]
pub struct Page {
    pub notes: Vec<Note>,
    /// Cursor for the next page, or `None` on the last page.
    pub next: Option<String>,
}

/// Whether a write has been sent to the database before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Attempt {
    First,
    /// An earlier attempt failed, but may have been committed.
    Repeated,
}

impl Note {
    fn has(&self, draft: &Draft) -> bool {
        self.title == draft.title && self.body == draft.body
    }
}

impl Draft {
    /// Validates the title and the body.
    ///
    /// # Errors
    /// `Problem::Invalid` if a field has an invalid length or contains NUL.
    pub fn check(&self) -> Result<(), Problem> {
        if self.title.trim().is_empty() || self.title.chars().count() > MAX_TITLE_CHARS {
            return Err(Problem::Invalid(format!("title: must be 1 to {MAX_TITLE_CHARS} characters")));
        }
        if self.body.chars().count() > MAX_BODY_CHARS {
            return Err(Problem::Invalid(format!("body: must be at most {MAX_BODY_CHARS} characters")));
        }
        // PostgreSQL text values cannot contain NUL.
        if self.title.contains('\0') || self.body.contains('\0') {
            return Err(Problem::Invalid("title and body: must not contain NUL characters".into()));
        }
        Ok(())
    }
}

/// Generates the ID of a new note.
pub fn new_id() -> String {
    Uuid::now_v7().simple().to_string()
}

/// Inserts a new note. If an earlier attempt has inserted it, returns that note.
///
/// # Errors
/// Fails if another note has this ID, or the database query fails.
pub async fn create(database: &Client, id: &str, draft: &Draft) -> Result<Note, Problem> {
    let time = now();
    // The update changes nothing, but `DO NOTHING` would return no row.
    let sql = concat!(
        "INSERT INTO notes (",
        columns!(),
        ") VALUES ($1, $2, $3, 1, $4, $4) ON CONFLICT (id) DO UPDATE SET version = notes.version RETURNING ",
        columns!()
    );
    let values = [
        (&id as _, Type::TEXT),
        (&draft.title as _, Type::TEXT),
        (&draft.body as _, Type::TEXT),
        (&time as _, Type::INT8),
    ];
    let rows = database.query_typed(sql, &values).await?;
    let row = rows.first().ok_or_else(|| Problem::Broken("INSERT returned no row".into()))?;
    let note = note_from_row(row)?;
    if note.has(draft) { Ok(note) } else { Err(Problem::Conflict(note.version)) }
}

/// Returns up to `limit` notes that are older than `after` and contain `search`, newest first.
///
/// # Errors
/// Fails if the database query fails.
pub async fn list(database: &Client, after: Option<&str>, search: &str, limit: u8) -> Result<Page, Problem> {
    let sql = concat!(
        "SELECT ",
        columns!(),
        " FROM notes WHERE id < $1",
        r" AND (lower(title) LIKE lower($2) ESCAPE '\' OR lower(body) LIKE lower($2) ESCAPE '\')",
        " ORDER BY id DESC LIMIT $3"
    );
    // Without a cursor, start at the newest note: IDs are hexadecimal, so every ID sorts before "g".
    let after = after.unwrap_or("g");
    let pattern = like_pattern(search);
    let limit = usize::from(limit);
    // Fetch one extra row to detect whether there is a next page.
    let count = i64::try_from(limit + 1).unwrap_or(i64::MAX);
    let values = [(&after as _, Type::TEXT), (&pattern as _, Type::TEXT), (&count as _, Type::INT8)];
    let rows = database.query_typed(sql, &values).await?;

    let mut notes = rows.iter().map(note_from_row).collect::<Result<Vec<_>, _>>()?;
    let has_more = notes.len() > limit;
    notes.truncate(limit);
    let next = if has_more { notes.last().map(|note| note.id.clone()) } else { None };
    Ok(Page { notes, next })
}

/// Returns the note with the given ID.
///
/// # Errors
/// Fails if the note does not exist or the database query fails.
pub async fn read(database: &Client, id: &str) -> Result<Note, Problem> {
    let sql = concat!("SELECT ", columns!(), " FROM notes WHERE id = $1");
    let rows = database.query_typed(sql, &[(&id, Type::TEXT)]).await?;
    note_from_row(rows.first().ok_or(Problem::NotFound)?)
}

/// Updates a note if its current version is `version`.
///
/// # Errors
/// Fails if the note does not exist, its version differs, or the database query fails.
pub async fn update(
    database: &Client,
    id: &str,
    draft: &Draft,
    version: i64,
    attempt: Attempt,
) -> Result<Note, Problem> {
    let sql = concat!(
        "UPDATE notes SET title = $1, body = $2, version = version + 1, updated = $3 WHERE id = $4 AND version = $5 RETURNING ",
        columns!()
    );
    let time = now();
    let values = [
        (&draft.title as _, Type::TEXT),
        (&draft.body as _, Type::TEXT),
        (&time as _, Type::INT8),
        (&id as _, Type::TEXT),
        (&version as _, Type::INT8),
    ];
    let rows = database.query_typed(sql, &values).await?;
    if let Some(row) = rows.first() {
        return note_from_row(row);
    }

    let note = read(database, id).await?;
    let is_applied = note.version - 1 == version && note.has(draft);
    if attempt == Attempt::Repeated && is_applied { Ok(note) } else { Err(Problem::Conflict(note.version)) }
}

/// Deletes a note.
///
/// # Errors
/// Fails if the first attempt finds no such note, or the database query fails.
pub async fn delete(database: &Client, id: &str, attempt: Attempt) -> Result<(), Problem> {
    let rows =
        database.query_typed("DELETE FROM notes WHERE id = $1 RETURNING id", &[(&id, Type::TEXT)]).await?;
    if rows.is_empty() && attempt == Attempt::First { Err(Problem::NotFound) } else { Ok(()) }
}

fn note_from_row(row: &Row) -> Result<Note, Problem> {
    Ok(Note {
        id: row.try_get(0)?,
        title: row.try_get(1)?,
        body: row.try_get(2)?,
        version: row.try_get(3)?,
        created: row.try_get(4)?,
        updated: row.try_get(5)?,
    })
}

/// Builds a `LIKE` pattern that matches `search` as a literal substring.
fn like_pattern(search: &str) -> String {
    let mut pattern = String::from("%");
    for character in search.chars() {
        if matches!(character, '%' | '_' | '\\') {
            pattern.push('\\');
        }
        pattern.push(character);
    }
    pattern.push('%');
    pattern
}

fn now() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn like_wildcards_are_escaped() {
        assert_eq!(like_pattern(""), "%%");
        assert_eq!(like_pattern(r"50%_\ Ä"), r"%50\%\_\\ Ä%");
    }

    #[test]
    fn drafts_have_limits() {
        let check =
            |title: &str, body: &str| Draft { title: title.into(), body: body.into() }.check().is_ok();
        assert!(check("a", ""));
        assert!(check(&"ä".repeat(200), &"b".repeat(10_000)));
        assert!(!check(" ", ""));
        assert!(!check(&"a".repeat(201), ""));
        assert!(!check("a", &"b".repeat(10_001)));
        assert!(!check("a\0", ""));
    }
}
