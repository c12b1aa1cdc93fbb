//! A validated API request, and the methods with which its handler reads and changes lb's state.

use crate::message::{Error, Request, Result};
use crate::route::{self, Body, Route};
use crate::shape::{Shape, members};
use lb_engine::admin::audit::Origin;
use lb_engine::admin::{Actor, AdminError, Context, execute};
use lb_proxy::change::deploy::ConfigStore;
use lb_proxy::compile::Plan;
use lb_wire::change::{Change, Requester};
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Map, Value};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Time for which a read waits for changes that were made through other nodes.
pub(crate) const CATCH_UP_TIMEOUT: Duration = Duration::from_millis(150);

pub(crate) struct Call {
    pub(crate) context: Arc<Context>,
    /// For an upload, the body is the file's content.
    pub(crate) request: Request,
    pub(crate) query: Value,
    pub(crate) json: Value,
    /// The parameters in the path, followed by the name of an uploaded file.
    path_parameters: Vec<String>,
    details: Mutex<Details>,
}

/// The additions to an audit record.
#[derive(Default)]
pub(crate) struct Details {
    /// Text for the event timeline, which users with the `viewer` role can read.
    pub(crate) public: String,
    /// Text for the log, which also identifies the changed entries.
    pub(crate) logged: String,
}

/// Returns a member that is a string, or "" if it is absent.
pub(crate) fn text<'a>(object: &'a Value, name: &str) -> &'a str {
    object[name].as_str().unwrap_or_default()
}

impl Call {
    pub(crate) async fn new(
        context: Arc<Context>,
        route: &Route,
        mut path_parameters: Vec<String>,
        mut request: Request,
    ) -> Result<Self> {
        let parameter = |name| request.query.get(name).map_or("", String::as_str);
        if !parameter("transaction_id").is_empty() || parameter("full_section").eq_ignore_ascii_case("true") {
            return Err(route::structured_editing());
        }

        // Clients of the Data Plane API add parameters such as `version` to every request, so unknown ones are no error.
        let mut query = Map::new();
        for member in members(route.query) {
            if let Some(value) = request.query.get(member.name) {
                query.insert(member.name.into(), member.shape.parse(value));
            }
        }
        let query = Value::Object(query);
        Shape::Object(route.query).validate("query", &query).map_err(Error::invalid)?;

        let mut json = Value::Null;
        match route.input {
            Body::Json(shape) => {
                json = serde_json::from_slice(&request.body)
                    .map_err(|error| Error::invalid(format!("The body is not JSON: {error}.")))?;
                shape.validate("body", &json).map_err(Error::invalid)?;
            }
            Body::Upload => {
                let Some(file_name) = extract_upload(&mut request).await else {
                    return Err(Error::invalid("Expected multipart/form-data with the file 'file_upload'."));
                };
                path_parameters.push(file_name);
            }
            Body::None | Body::Raw(_) => {}
        }

        let call = Self { context, request, query, json, path_parameters, details: Mutex::default() };
        if !call.is_local() && route.path().contains("/runtime/") {
            // Wait for changes made through other nodes. If that fails, as without a quorum, use this node's own state.
            _ = call.context.authority.catch_up(Instant::now() + CATCH_UP_TIMEOUT).await;
        }
        Ok(call)
    }

    /// Returns the path parameter at `index`, or "" if there is none.
    pub(crate) fn name(&self, index: usize) -> &str {
        self.path_parameters.get(index).map_or("", String::as_str)
    }

    pub(crate) fn flag(&self, name: &str) -> bool {
        self.query[name] == true
    }

    pub(crate) fn plan(&self) -> Arc<Plan> {
        self.context.active_plan.plan()
    }

    pub(crate) fn is_for_all_nodes(&self) -> bool {
        self.request.query.get("node").is_some_and(|node| node == "all")
    }

    /// Returns whether the `node` parameter limits the request to this node, so that changes are not replicated.
    pub(crate) fn is_local(&self) -> bool {
        self.request.query.contains_key("node") && !self.is_for_all_nodes()
    }

    pub(crate) fn store(&self) -> Result<Arc<dyn ConfigStore>> {
        self.context
            .authority
            .config_store()
            .ok_or_else(|| Error::new(501, "This process has no configuration file."))
    }

    pub(crate) fn details(&self) -> MutexGuard<'_, Details> {
        self.details.lock()
    }

    /// Adds to the audit record, which viewers can read.
    pub(crate) fn note(&self, detail: &str) {
        let mut details = self.details();
        details.public.extend([" ", detail]);
        details.logged.extend([" ", detail]);
    }

    /// Identifies an entry in the audit record, in the log only.
    pub(crate) fn note_key(&self, key: &str) {
        self.details().logged.extend([" ", lb_proxy::base::redact::key(key).as_str()]);
    }

    fn requester(&self) -> Requester {
        Requester { socket: lb_engine::admin::HTTP_API.into(), peer: self.request.user.to_string() }
    }

    /// Applies all of `changes`, or none if one is invalid or beyond the user's role.
    pub(crate) async fn execute(&self, changes: Vec<Change>) -> Result<(), AdminError> {
        self.plan().tuning.install();
        let actor = Actor {
            by: &self.requester(),
            origin: Origin::Request,
            role: self.request.user.role,
            is_local: self.is_local(),
        };
        execute(&self.context, &actor, changes).await
    }
}

/// Replaces a form with the content of its file, and returns that file's name.
async fn extract_upload(request: &mut Request) -> Option<String> {
    let body = futures_util::stream::iter([Ok::<_, Infallible>(std::mem::take(&mut request.body))]);
    let mut form = multer::Multipart::new(body, multer::parse_boundary(&request.content_type).ok()?);
    loop {
        let field = form.next_field().await.ok()??;
        if field.name() == Some("file_upload") {
            let name = field.file_name().unwrap_or_default().to_owned();
            request.body = field.bytes().await.ok()?.into();
            return Some(name);
        }
    }
}
