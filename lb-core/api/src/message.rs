//! Requests and responses, in a form that can travel between nodes.

use crate::access::User;
use crate::record::Described;
use lb_engine::admin::AdminError;
use lb_proxy::change::deploy::DeployError;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) const JSON: &str = "application/json";
pub(crate) const TEXT: &str = "text/plain";
pub(crate) const FILE: &str = "application/octet-stream";
pub(crate) const EVENTS: &str = "text/event-stream";
/// Maximum size of a list in a response.
const MAX_LIST: usize = 60 << 20;
/// Size above which only one list is built at a time.
const LARGE_LIST: usize = 256 << 10;

pub(crate) type Result<T = Response, E = Error> = std::result::Result<T, E>;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Request {
    pub(crate) method: String,
    /// Still percent-encoded.
    pub(crate) path: String,
    pub(crate) query: BTreeMap<String, String>,
    pub(crate) content_type: String,
    pub(crate) body: Vec<u8>,
    pub(crate) user: User,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Response {
    /// `None` stands for the route's first status.
    pub(crate) status: Option<u16>,
    pub(crate) headers: Vec<(String, String)>,
    pub(crate) body: Vec<u8>,
    /// The rest of the body, as it becomes available.
    #[serde(skip)]
    pub(crate) stream: Option<tokio::sync::mpsc::Receiver<String>>,
}

impl Response {
    pub(crate) fn new(content_type: &str, body: Vec<u8>) -> Self {
        Self { body, ..Self::default() }.header("content-type", content_type)
    }

    pub(crate) fn header(mut self, name: &str, value: impl ToString) -> Self {
        self.headers.push((name.into(), value.to_string()));
        self
    }

    pub(crate) fn status(self, status: u16) -> Self {
        Self { status: Some(status), ..self }
    }
}

/// Removes the members that are null, which the Data Plane API omits.
pub(crate) fn prune(value: &mut Value) {
    match value {
        Value::Object(members) => members.retain(|_, member| {
            prune(member);
            !member.is_null()
        }),
        Value::Array(items) => {
            for item in items {
                prune(item);
            }
        }
        _ => {}
    }
}

impl From<Value> for Response {
    fn from(mut value: Value) -> Self {
        prune(&mut value);
        Self::new(JSON, value.to_string().into_bytes())
    }
}

pub(crate) fn reply(value: impl Described + Serialize) -> Result {
    Ok(json!(value).into())
}

pub(crate) fn empty() -> Result {
    Ok(Response::default())
}

/// Responds with a JSON array.
pub(crate) async fn list(items: impl IntoIterator<Item = impl Serialize>) -> Result {
    serialize_list(items.into_iter().map(|item| {
        let mut item = json!(item);
        prune(&mut item);
        item
    }))
    .await
}

/// Serialises one item at a time, and lets other requests run in between.
pub(crate) async fn serialize_list(items: impl Iterator<Item = impl Serialize>) -> Result {
    // Per process, like the memory that it bounds.
    static LARGE_LISTS: tokio::sync::Semaphore = tokio::sync::Semaphore::const_new(1);
    let mut permit = None;

    let mut body = vec![b'['];
    for item in items {
        if body.len() > 1 {
            body.push(b',');
        }
        serde_json::to_writer(&mut body, &item).map_err(|error| Error::new(500, error))?;
        if body.len() > MAX_LIST {
            return Err(Error::invalid(
                "The list is larger than 60 MiB; narrow the request, or use 'lb ctl'.",
            ));
        }
        if body.len() > LARGE_LIST && permit.is_none() {
            permit = LARGE_LISTS.acquire().await.ok();
        }
        tokio::task::coop::consume_budget().await;
    }
    body.push(b']');
    Ok(Response::new(JSON, body))
}

pub(crate) struct Error {
    pub(crate) status: u16,
    pub(crate) message: String,
    /// The methods of the path, for a 405.
    pub(crate) allowed: String,
    /// Whether the request conflicted with another configuration push, and has changed nothing.
    pub(crate) is_conflict: bool,
    /// Whether a 401 response has the `WWW-Authenticate` header.
    pub(crate) has_challenge: bool,
}

impl Error {
    pub(crate) fn new(status: u16, message: impl ToString) -> Self {
        Self {
            status,
            message: message.to_string(),
            allowed: String::new(),
            is_conflict: false,
            has_challenge: true,
        }
    }

    pub(crate) fn invalid(message: impl ToString) -> Self {
        Self::new(400, message)
    }

    pub(crate) fn missing(kind: &str, name: &str) -> Self {
        Self::new(404, format!("No such {kind}: '{name}'."))
    }

    pub(crate) fn exists(name: &str) -> Self {
        Self::new(409, format!("'{name}' already exists."))
    }

    /// Reports a failure that follows `effect`, which remains. Status 400 would promise that nothing has changed.
    pub(crate) fn after(self, effect: &str) -> Self {
        let status = if self.status < 500 { 409 } else { self.status };
        Self::new(status, format!("{} {effect}", self.message.trim_end()))
    }

    pub(crate) fn busy() -> Self {
        Self::new(503, "The API is overloaded; try again.")
    }
}

impl From<DeployError> for Error {
    fn from(error: DeployError) -> Self {
        let status = match error {
            DeployError::Advised { error, .. } => return Self::from(*error),
            DeployError::Rejected(_) => 400,
            DeployError::Disabled(_) => 403,
            DeployError::Conflict(_) => 409,
            DeployError::Unavailable(_) | DeployError::Interrupted(_) | DeployError::Continuing { .. } => 503,
        };
        Self { is_conflict: status == 409, ..Self::new(status, error) }
    }
}

impl From<AdminError> for Error {
    fn from(error: AdminError) -> Self {
        let status = match error {
            AdminError::Invalid(_) => 400,
            AdminError::NeedsRole(_) | AdminError::Reserved => 403,
            AdminError::VersionTaken | AdminError::Overtaken(_) => 409,
            AdminError::Unavailable(_) => 503,
        };
        Self::new(status, error)
    }
}

impl From<Error> for Response {
    fn from(Error { status, message, allowed, has_challenge, .. }: Error) -> Self {
        let response = Self::from(json!({ "code": status, "message": message.trim_end() })).status(status);
        match status {
            401 if has_challenge => {
                response.header("www-authenticate", "Basic realm=\"lb\", charset=\"UTF-8\"")
            }
            405 => response.header("allow", allowed),
            429 => response.header("retry-after", crate::access::PENALTY.as_secs()),
            _ => response,
        }
    }
}
