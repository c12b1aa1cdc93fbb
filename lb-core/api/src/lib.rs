//! The HTTP API (`http-request use-service api`): the Data Plane API's paths below `/v3`, and lb's own below `/lb/v1`.
//!
//! It is a Pingora application on the management thread. One table of routes drives the dispatch, the access check,
//! the validation of input and the OpenAPI document. Handlers read the plan directly, and change it only through
//! `admin::execute`, deployments and typed calls to the cluster and ACME.
//!
//! A request passes through these modules in order:
//!
//! 1. `server` reads it within the limits on memory and time, and `access` authenticates its user.
//! 2. `route` finds its operation, and `dispatch` sends it to the nodes that it names.
//! 3. `call` validates its input, and a handler in `routes` builds the response.
//!
//! To add an operation, add a `Route` in `routes`, and describe its input and output with the macros in `record`.
//! The web client in the `console/` directory is typed JavaScript, which is served as written.

mod access;
mod call;
mod console;
mod dispatch;
mod history;
mod message;
mod openapi;
mod record;
mod route;
mod routes;
mod server;
mod shape;
mod state;

use lb_engine::admin::management;
use lb_proxy::base::http::message::Message;
use lb_proxy::model::auth::Accounts;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::module::{Module, ServiceSpec};
use lb_proxy::model::service::{Answer, Applet, Service};
use std::sync::Arc;

/// Provides `use-service api`.
pub static MODULE: Module = Module {
    name: "api",
    services: &[ServiceSpec {
        name: "api",
        build: |context| Ok(Arc::new(Api(Arc::new(access::compile(context)?)))),
    }],
    task: Some(history::TASK),
    ..Module::EMPTY
};

struct Api(Arc<Accounts>);

impl Service for Api {
    fn name(&self) -> &'static str {
        "<API>"
    }

    fn reads_body(&self, _: &Exchange) -> bool {
        false
    }

    /// Only called if the management thread cannot start.
    fn answer(self: Arc<Self>, _: &Exchange, _: Option<&[u8]>) -> Answer {
        Answer::Message(Message::new(503).body(""))
    }

    fn applet(&self, exchange: &Exchange) -> Option<Box<dyn Applet>> {
        let context = lb_engine::engine::admin()?;
        let server = server::Server {
            accounts: Arc::clone(&self.0),
            generation: context.active_plan.plan().generation,
            context,
            client: exchange.src().map(|address| address.ip()),
        };
        Some(lb_pingora::start(Arc::new(server), exchange, &management::runtime().ok()?, None))
    }
}
