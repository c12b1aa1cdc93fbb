//! Error responses: an HTTP status and a body of the form
//! `{"error": {"code": "...", "message": "..."}}`.

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::json;
use tokio_postgres::error::SqlState;

/// Reason why a request failed.
#[derive(Debug)]
pub enum Problem {
    /// 400: the request is malformed or fails validation.
    Invalid(String),
    /// 413: the request body exceeds the size limit.
    TooLarge,
    /// 404: there is no such note.
    NotFound,
    /// 409: the note was modified concurrently. Holds its current version.
    Conflict(i64),
    /// 503: the database is temporarily unavailable. The outcome of a write is unknown.
    Unavailable(String),
    /// 500: the database rejected the application's statement.
    Broken(String),
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let (status, code, message) = match &self {
            Self::Invalid(message) => (StatusCode::BAD_REQUEST, "invalid", message.clone()),
            Self::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "too_large", "the request is too large".into()),
            Self::NotFound => (StatusCode::NOT_FOUND, "not_found", "note not found".into()),
            Self::Conflict(version) => (
                StatusCode::CONFLICT,
                "conflict",
                format!("the note was modified; its current version is {version}"),
            ),
            // Database errors are logged for the operator and not exposed to the client.
            Self::Unavailable(cause) => {
                eprintln!("database unavailable: {cause}");
                (StatusCode::SERVICE_UNAVAILABLE, "unavailable", "the database is unavailable".into())
            }
            Self::Broken(cause) => {
                eprintln!("database error: {cause}");
                (StatusCode::INTERNAL_SERVER_ERROR, "internal", "internal server error".into())
            }
        };

        let mut response =
            (status, Json(json!({"error": {"code": code, "message": message}}))).into_response();
        if let Self::Unavailable(_) = self {
            response.headers_mut().insert(header::RETRY_AFTER, header::HeaderValue::from_static("1"));
        }
        response
    }
}

impl From<deadpool_postgres::PoolError> for Problem {
    fn from(error: deadpool_postgres::PoolError) -> Self {
        match error {
            deadpool_postgres::PoolError::Backend(error) => error.into(),
            other => Self::Unavailable(other.to_string()),
        }
    }
}

impl From<tokio_postgres::Error> for Problem {
    /// Classifies a database error. These errors are transient and become 503: connection failures, lock and
    /// serialisation conflicts, a write to a standby, and SQLSTATE classes 08, 53, 57 and 58 (e.g. disk full or server shutdown).
    fn from(error: tokio_postgres::Error) -> Self {
        let text = error.as_db_error().map_or_else(|| error.to_string(), ToString::to_string);
        let is_transient = |state: &SqlState| {
            ["08", "53", "57", "58"].iter().any(|class| state.code().starts_with(class))
                || *state == SqlState::LOCK_NOT_AVAILABLE
                || *state == SqlState::READ_ONLY_SQL_TRANSACTION
                || *state == SqlState::T_R_SERIALIZATION_FAILURE
        };
        if error.code().is_none_or(is_transient) { Self::Unavailable(text) } else { Self::Broken(text) }
    }
}
