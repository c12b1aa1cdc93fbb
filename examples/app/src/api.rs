//! HTTP routes and their handlers.

use crate::notes::{self, Attempt, Draft, Note, Page};
use crate::problem::Problem;
use axum::body::Body;
use axum::extract::rejection::{JsonRejection, QueryRejection};
use axum::extract::{DefaultBodyLimit, Path, Query, Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use deadpool_postgres::{Client, Pool};
use lb_example_service::Draining;
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use uuid::Uuid;

/// Maximum size of a request body, in bytes.
const MAX_REQUEST_BYTES: usize = 64 << 10;
/// Maximum time to handle one request. It exceeds `timeout queue`, for which the load balancer holds a new database
/// connection while the database is down.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(35);
/// Timeout for the database query behind `/ready`.
const READY_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before a failed query is repeated.
const RETRY_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of attempts of one query. They span the time in which a database that is starting or stopping
/// accepts connections but refuses logins.
const MAX_ATTEMPTS: u32 = 12;

const REQUEST_ID: HeaderName = HeaderName::from_static("x-request-id");

/// State shared by the request handlers.
#[derive(Clone, Debug)]
pub struct App {
    /// Connection pool for the primary database.
    pub writes: Pool,
    /// Connection pool for reads. It may point to a standby, but only one that has every acknowledged write.
    pub reads: Pool,
    /// Set while the process is draining before shutdown.
    pub draining: Draining,
}

/// Builds the API router.
pub fn routes(app: App) -> Router {
    Router::new()
        .route("/api/notes", get(list).post(create))
        .route("/api/notes/{id}", get(read).put(update).delete(delete))
        .route("/ready", get(ready))
        .fallback(async || Problem::NotFound)
        .layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES))
        .layer(from_fn(request_id_and_timeout))
        .with_state(app)
}

/// Middleware that propagates or generates `X-Request-ID` and enforces the request timeout.
async fn request_id_and_timeout(request: Request<Body>, next: Next) -> Response {
    let id = match request.headers().get(REQUEST_ID) {
        Some(id) => Ok(id.clone()),
        None => HeaderValue::from_str(&Uuid::now_v7().to_string()),
    };
    let mut response = match timeout(REQUEST_TIMEOUT, next.run(request)).await {
        Ok(response) => response,
        Err(_) => Problem::Unavailable("request timed out".into()).into_response(),
    };

    if let Ok(id) = id {
        response.headers_mut().insert(REQUEST_ID, id);
    }
    // Notes can change at any moment, so responses must not be cached.
    response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    response
}

/// Runs `query` on a connection from `pool`, and repeats it while the database is unavailable.
///
/// A restart or failover of the database ends the pooled connections, possibly between a commit and its
/// acknowledgement. `query` must therefore be safe to repeat.
async fn with_retries<T, F>(pool: &Pool, query: impl Fn(Client, Attempt) -> F) -> Result<T, Problem>
where
    F: Future<Output = Result<T, Problem>>,
{
    let mut attempt = Attempt::First;
    let mut attempts_left = MAX_ATTEMPTS;
    loop {
        let result = match pool.get().await {
            Ok(database) => {
                let result = query(database, attempt).await;
                attempt = Attempt::Repeated;
                result
            }
            Err(error) => Err(Problem::from(error)),
        };
        attempts_left -= 1;
        if attempts_left == 0 || !matches!(result, Err(Problem::Unavailable(_))) {
            return result;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Reports whether a request that needs the database would succeed.
async fn ready(State(app): State<App>) -> Response {
    let ping = async {
        let database = app.writes.get().await?;
        database.simple_query("SELECT 1").await?;
        Ok::<_, Problem>(())
    };
    let database = matches!(timeout(READY_TIMEOUT, ping).await, Ok(Ok(())));
    let draining = app.draining.get();
    let status = if database && !draining { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let body = json!({"database": if database { "up" } else { "down" }, "draining": draining});
    (status, Json(body)).into_response()
}

#[derive(Debug, Deserialize)]
struct ListQuery {
    limit: Option<u8>,
    after: Option<String>,
    #[serde(default)]
    q: String,
}

async fn list(
    State(app): State<App>,
    query: Result<Query<ListQuery>, QueryRejection>,
) -> Result<Json<Page>, Problem> {
    let Query(query) = query?;
    let limit = query.limit.unwrap_or(20);
    if !(1..=100).contains(&limit) {
        return Err(Problem::Invalid("limit: must be between 1 and 100".into()));
    }
    // PostgreSQL text values cannot contain NUL.
    if query.q.contains('\0') {
        return Err(Problem::Invalid("q: must not contain NUL characters".into()));
    }
    if query.after.as_ref().is_some_and(|after| !is_id(after)) {
        return Err(Problem::Invalid("after: must be the \"next\" value of a previous page".into()));
    }

    let after = query.after.as_deref();
    let search = query.q.as_str();
    let select =
        |database: Client, _: Attempt| async move { notes::list(&database, after, search, limit).await };
    Ok(Json(with_retries(&app.reads, select).await?))
}

#[derive(Debug, Deserialize)]
struct NewNote {
    #[serde(flatten)]
    draft: Draft,
    /// A client that chooses the ID can safely repeat its request.
    id: Option<String>,
}

async fn create(
    State(app): State<App>,
    note: Result<Json<NewNote>, JsonRejection>,
) -> Result<Response, Problem> {
    let Json(NewNote { draft, id }) = note?;
    draft.check()?;
    let id = &id.unwrap_or_else(notes::new_id);
    if !is_id(id) {
        return Err(Problem::Invalid("id: must be 32 lowercase hexadecimal digits".into()));
    }
    let draft = &draft;
    let insert = |database: Client, _: Attempt| async move { notes::create(&database, id, draft).await };
    let note = with_retries(&app.writes, insert).await?;
    let location = format!("/api/notes/{}", note.id);
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], Json(note)).into_response())
}

async fn read(State(app): State<App>, Path(id): Path<String>) -> Result<Json<Note>, Problem> {
    let id = &validate_id(id)?;
    let select = |database: Client, _: Attempt| async move { notes::read(&database, id).await };
    Ok(Json(with_retries(&app.reads, select).await?))
}

#[derive(Debug, Deserialize)]
struct Edit {
    #[serde(flatten)]
    draft: Draft,
    /// Version of the note that the client last read.
    version: i64,
}

async fn update(
    State(app): State<App>,
    Path(id): Path<String>,
    edit: Result<Json<Edit>, JsonRejection>,
) -> Result<Json<Note>, Problem> {
    let Json(edit) = edit?;
    edit.draft.check()?;
    let id = &validate_id(id)?;
    let edit = &edit;
    let write = |database: Client, attempt: Attempt| async move {
        notes::update(&database, id, &edit.draft, edit.version, attempt).await
    };
    Ok(Json(with_retries(&app.writes, write).await?))
}

async fn delete(State(app): State<App>, Path(id): Path<String>) -> Result<StatusCode, Problem> {
    let id = &validate_id(id)?;
    let write =
        |database: Client, attempt: Attempt| async move { notes::delete(&database, id, attempt).await };
    with_retries(&app.writes, write).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Validates a note ID, mapping a malformed one to 404.
fn validate_id(id: String) -> Result<String, Problem> {
    if is_id(&id) { Ok(id) } else { Err(Problem::NotFound) }
}

fn is_id(text: &str) -> bool {
    text.len() == 32 && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

impl From<JsonRejection> for Problem {
    fn from(rejection: JsonRejection) -> Self {
        if rejection.status() == StatusCode::PAYLOAD_TOO_LARGE {
            Self::TooLarge
        } else {
            Self::Invalid(rejection.body_text())
        }
    }
}

impl From<QueryRejection> for Problem {
    fn from(rejection: QueryRejection) -> Self {
        Self::Invalid(rejection.body_text())
    }
}
