//! Modules: features that are built outside the request path and registered in tables.
//!
//! A module is a [`Module`] value that lists its filters, actions, fetches, converters, services, runtime
//! API commands, metrics and background task. [`register!`](crate::register) adds it to the program at link
//! time. The parser, the compiler, `lb -vv`, `lb -dK` and the runtime API's `help` all read these tables.
//! docs/pingora-and-modules.md has a complete example.

pub(crate) mod catalogue;
mod command;
mod link;
mod metric;
mod observer;
pub mod scripted;
mod succession;
mod syntax;
mod task;

pub use crate::model::rule::action::{
    ActionBuilder, ActionSpec, BuildResult, Error as ActionError, act, action,
};
pub use command::{CommandOutput, CommandSpec};
pub use inventory;
pub use link::{Link, LinkHooks};
pub use metric::{Metric, Reading};
pub use observer::Observer;
pub use succession::Succession;
pub(crate) use succession::successions;
pub use task::EngineStates;
pub use task::{Host, LocalFuture, Task, TaskSpec};

use crate::base::privileged::Grants;
use crate::model::connect::Engine;
use crate::model::filter::Filter;
use crate::model::plan::{Context, Plan};
use crate::model::sample::converter::ConverterSpec;
use crate::model::sample::fetch::FetchSpec;
use crate::model::service::{Pieces, Service};
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::World;
use haproxy_cfg_parser::model::{Place, Proxy};
use std::any::Any;
use std::pin::Pin;
use std::sync::{Arc, LazyLock};

/// The features that one module adds to lb. End the struct literal with `..Module::EMPTY`, because later
/// versions add fields.
pub struct Module {
    /// Name of the module, as `lb -vv` lists it.
    pub name: &'static str,
    /// Filters, for `filter NAME` lines.
    pub filters: &'static [FilterSpec],
    /// Rule actions. An action that HAProxy does not have receives its arguments as plain text.
    pub actions: &'static [ActionSpec],
    /// Sample fetches. A fetch that HAProxy does not have takes up to five text arguments.
    pub fetches: &'static [FetchSpec],
    /// Converters. A converter that HAProxy does not have takes up to five text arguments.
    pub converters: &'static [ConverterSpec],
    /// Services, for `http-request use-service NAME`.
    pub services: &'static [ServiceSpec],
    /// `ProxyHttp` applications, for `engine pingora NAME`.
    pub applications: &'static [ApplicationSpec],
    /// Runtime API commands.
    pub commands: &'static [CommandSpec],
    /// Builds the module's data for a configuration, such as its caches, and records errors in the context.
    /// Runs before any proxy is compiled. It must not modify the running configuration's data, because the
    /// reload may still fail.
    pub compile: Option<fn(&mut Context<'_>, &Setup<'_>) -> State>,
    /// Returns the module's Prometheus metrics.
    pub metrics: Option<fn(&Plan) -> Vec<Metric>>,
    /// Work that runs on the control thread.
    pub task: Option<TaskSpec>,
    /// Configuration sections that the module implements, such as `cache`. The parser already defines their
    /// syntax.
    #[doc(hidden)]
    pub sections: &'static [&'static str],
    /// Configuration keywords that the module implements, grouped by section. The parser already defines
    /// their syntax.
    #[doc(hidden)]
    pub keywords: &'static [(&'static str, &'static [&'static str])],
    /// Lists in `Grants` the files that the module still needs after the process drops its privileges.
    #[doc(hidden)]
    pub grants: Option<fn(&Plan, &mut Grants)>,
    /// A protocol that lb can use towards servers instead of HTTP, such as FastCGI: its name in the `proto` option, and
    /// the function that compiles it.
    #[doc(hidden)]
    pub gateway: Option<(&'static str, BuildGateway)>,
    /// Compiles a server with a QUIC address.
    #[doc(hidden)]
    pub dialer: Option<BuildDialer>,
    /// A proxy mode whose datagram sockets the module reads, and the function that starts reading one.
    #[doc(hidden)]
    pub datagrams: Option<(haproxy_cfg_parser::model::Mode, ServeDatagrams)>,
    /// Keywords and commands that scripts define.
    #[doc(hidden)]
    pub scripted: Option<scripted::ScriptHooks>,
    /// Reads a row of the statistics, for scripts.
    #[doc(hidden)]
    pub statistics: Option<fn(scripted::Subject<'_>) -> scripted::Fields>,
    /// Lets scripts report that the record of an ACME challenge is deployed.
    #[doc(hidden)]
    pub confirm_challenge: Option<scripted::ConfirmChallenge>,
    /// Compiles the hook that observes the exchanges of the proxy being compiled, if that proxy needs one.
    #[doc(hidden)]
    pub observer: Option<fn(&mut Context<'_>) -> Option<Observer>>,
    /// Streams Prometheus metrics in chunks. Used instead of `metrics` if there are too many to collect at once.
    #[doc(hidden)]
    pub exposition: Option<Exposition>,
    /// Returns the module's current problems. A task can also use `Problem::raise`.
    #[doc(hidden)]
    pub problems: Option<fn(&Plan) -> Vec<crate::base::problems::Problem>>,
    /// Carries the module's state across reloads.
    #[doc(hidden)]
    pub succession: Option<&'static dyn Succession>,
    /// Keeps the module's connections over datagrams open while a new worker reads their socket.
    #[doc(hidden)]
    pub links: Option<LinkHooks>,
    /// Discards the responses that the module has stored.
    #[doc(hidden)]
    pub discard: Option<DiscardHooks>,
    /// Receives a secret that all nodes of the cluster share.
    #[doc(hidden)]
    pub set_cluster_key: Option<fn([u8; 32])>,
}

impl Module {
    /// A module that provides nothing. Use it for the defaults in a struct literal.
    pub const EMPTY: Self = Self {
        name: "",
        filters: &[],
        actions: &[],
        fetches: &[],
        converters: &[],
        services: &[],
        applications: &[],
        commands: &[],
        compile: None,
        metrics: None,
        task: None,
        sections: &[],
        keywords: &[],
        grants: None,
        gateway: None,
        dialer: None,
        datagrams: None,
        scripted: None,
        statistics: None,
        confirm_challenge: None,
        observer: None,
        exposition: None,
        problems: None,
        succession: None,
        links: None,
        discard: None,
        set_cluster_key: None,
    };
}

/// The two steps in which a module discards its stored responses.
#[derive(Clone, Copy)]
pub struct DiscardHooks {
    /// Invalidates the responses, in constant time.
    pub invalidate: fn(&Plan),
    /// Frees the invalidated responses.
    pub free: fn(&Plan) -> Freeing<'_>,
}

/// The work of [`DiscardHooks::free`].
pub type Freeing<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Returns metrics in Prometheus's text format, as a stream of chunks. The closure selects the metrics by name.
pub type Exposition = fn(&Plan, &dyn Fn(&str) -> bool) -> Box<dyn Pieces>;

/// Compiles the translation of HTTP to a module's protocol, for one server of the proxy being compiled.
pub type BuildGateway = fn(&Context<'_>) -> Result<Arc<dyn crate::model::connect::Gateway>, String>;

/// Compiles the transport of a `server` line, given the maximum size and header count of a response head.
pub type BuildDialer = fn(
    &haproxy_cfg_parser::model::ServerLine,
    (usize, usize),
    &Context<'_>,
) -> Result<Arc<dyn crate::model::connect::Dialer>, String>;

/// Starts the task that reads one socket of a listener on the calling traffic thread.
pub type ServeDatagrams = fn(Arc<crate::model::proxy::Listener>, socket2::Socket) -> std::io::Result<()>;

/// Definition of a filter.
pub struct FilterSpec {
    /// The word after `filter`.
    pub name: &'static str,
    /// Label under which `lb -vv` lists the filter, such as `COMP`.
    pub label: &'static str,
    /// Compiles a line. Returns `None` if the line needs no filter or an error was recorded in the context.
    pub build: fn(&FilterLine<'_>, &mut Context<'_>) -> Option<Box<dyn Filter>>,
    /// Returns whether a proxy's settings enable the filter even without a `filter` line, as `compression`
    /// does. Such a filter runs after the declared ones.
    pub is_implied: Option<fn(&Proxy) -> bool>,
}

/// A `filter` line.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct FilterLine<'a> {
    /// The words after the filter's name.
    pub args: &'a [ByteString],
    /// Location of the `filter` line. If the filter is enabled without one, the location of the section.
    pub place: &'a Place,
}

/// Definition of a service.
pub struct ServiceSpec {
    /// The word after `use-service`.
    pub name: &'static str,
    /// Creates the service for one rule, or returns an error message.
    pub build: fn(&mut Context<'_>) -> Result<Arc<dyn Service>, String>,
}

/// Definition of an application for `engine pingora`.
pub struct ApplicationSpec {
    /// The word after `engine pingora`.
    pub name: &'static str,
    /// Creates the application, once per configuration, or returns an error message.
    pub build: fn(&mut Context<'_>) -> Result<Arc<dyn Engine>, String>,
}

/// Arguments of a module's [`compile`](Module::compile) function.
#[derive(Clone, Copy)]
#[non_exhaustive]
pub struct Setup<'a> {
    /// The running configuration, during a reload. A module can carry its data over from [`Plan::modules`].
    pub previous: Option<&'a Plan>,
    /// Access to the files that the configuration names, which also works after `chroot`.
    pub world: &'a dyn World,
    /// Number of traffic threads.
    pub threads: usize,
}

/// The data that a module builds for one configuration in [`Module::compile`].
pub type State = Arc<dyn Any + Send + Sync>;

/// The data that all modules built for one configuration. Each module looks up its own by Rust type.
#[derive(Clone, Debug, Default)]
pub struct States(pub(crate) Vec<State>);

impl States {
    /// Returns the module data of type `T`, if a module built any.
    pub fn get<T: Any + Send + Sync>(&self) -> Option<Arc<T>> {
        self.0.iter().find_map(|state| Arc::clone(state).downcast().ok())
    }
}

/// Link-time record of a module; see [`register!`](crate::register).
pub struct Registration(pub &'static Module);

inventory::collect!(Registration);

/// Adds the given `static` [`Module`]s to the program.
#[macro_export]
macro_rules! register {
    ($($module:path),+ $(,)?) => {
        $($crate::model::module::inventory::submit! { $crate::model::module::Registration(&$module) })+
    };
}

/// Returns the registered modules, sorted by name.
pub fn all() -> &'static [&'static Module] {
    // The modules are fixed at link time, so one list serves the whole process.
    static ALL: LazyLock<Vec<&Module>> = LazyLock::new(|| {
        let mut all: Vec<&Module> = inventory::iter::<Registration>().map(|entry| entry.0).collect();
        all.sort_by_key(|module| module.name);
        all
    });
    &ALL
}

/// Iterates over one list field of every module. For example, `rows(|module| module.filters)` yields all
/// filters.
pub fn rows<T: 'static>(table: fn(&Module) -> &'static [T]) -> impl Iterator<Item = &'static T> {
    all().iter().flat_map(move |module| table(module))
}

/// Returns whether a module implements the keyword `name` of `section`.
pub(crate) fn implements(section: &str, name: &str) -> bool {
    let has_keyword = rows(|module| module.keywords)
        .any(|(keyword_section, names)| *keyword_section == section && names.contains(&name));
    if has_keyword {
        return true;
    }
    let Some(filter) = name.strip_prefix("filter ") else { return false };
    section == "proxy" && rows(|module| module.filters).any(|spec| spec.name == filter)
}
