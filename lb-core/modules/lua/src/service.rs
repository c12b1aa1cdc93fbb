//! The services and runtime API commands that scripts register.

use crate::failure::Failure;
use crate::run::{Access, Call, Inputs, Run};
use crate::value::Datum;
use crate::vm::{Callback, Scripts};
use haproxy_cfg_parser::model::Mode;
use lb_proxy::base::http::message::Message;
use lb_proxy::base::sample::Place;
use lb_proxy::model::exchange::Exchange;
use lb_proxy::model::log::LEVEL_ERR;
use lb_proxy::model::module::scripted::{FoundService, RunningCommand};
use lb_proxy::model::plan::{Context, Plan};
use lb_proxy::model::rule::Kind;
use lb_proxy::model::service::{Answer, Applet, AppletIo, Service};
use lb_proxy::model::written::Cause;
use lb_wire::thread::Label;
use mlua::Table;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::task::{Poll, ready};

struct LuaService(Arc<Definition>);

struct Definition {
    callback: Callback,
    call: Call,
    /// `http` or `tcp`.
    mode: &'static str,
    /// The name in logs, such as `<lua.hello>`.
    label: &'static str,
}

pub(crate) fn find(name: &str, kind: Kind, context: &mut Context<'_>) -> Option<FoundService> {
    if !name.starts_with("lua.") {
        return None;
    }
    let timeout = context.modules.get::<Scripts>()?.shared.settings.service_timeout;

    let (mode, place) = if kind == Kind::HttpRequest {
        ("http", Place::HttpRequestBackend)
    } else {
        ("tcp", Place::TcpRequest)
    };
    if mode == "tcp" && context.proxy.is_some_and(|proxy| proxy.mode == Mode::Http) {
        return Some(Err("Lua TCP services cannot be used on HTTP proxies".to_owned()));
    }

    Some(Callback::bind(context, "service", name, mode, &[]).map(|callback| {
        let definition = Definition {
            callback,
            call: Call::new(context, place, true, timeout),
            mode,
            label: intern(format!("<{name}>")),
        };
        Arc::new(LuaService(Arc::new(definition))) as Arc<dyn Service>
    }))
}

/// Returns a static copy of `label`. Each distinct label is allocated once, however often the configuration loads.
fn intern(label: String) -> &'static str {
    static LABELS: Mutex<BTreeSet<&str>> = Mutex::new(BTreeSet::new());
    let mut labels = LABELS.lock();
    let label = labels.get(label.as_str()).copied().unwrap_or_else(|| label.leak());
    labels.insert(label);
    label
}

impl Service for LuaService {
    fn name(&self) -> &'static str {
        self.0.label
    }

    fn reads_body(&self, _: &Exchange) -> bool {
        false
    }

    /// Returns an error page as a fallback. Requests are served by `applet`.
    fn answer(self: Arc<Self>, _: &Exchange, _: Option<&[u8]>) -> Answer {
        Answer::Message(Message::new(500).body(""))
    }

    fn applet(&self, _: &Exchange) -> Option<Box<dyn Applet>> {
        Some(Box::new(LuaApplet {
            run: self.0.callback.start(Vec::new(), self.0.call),
            definition: Arc::clone(&self.0),
        }))
    }
}

struct LuaApplet {
    run: Result<Run, Failure>,
    definition: Arc<Definition>,
}

impl Applet for LuaApplet {
    fn poll(
        &mut self,
        cx: &mut std::task::Context<'_>,
        io: &mut AppletIo,
        exchange: &mut Exchange,
    ) -> Poll<bool> {
        let result = match &mut self.run {
            Ok(run) => {
                let inputs = Inputs { exchange: Access::Write(exchange), io: Some(io), payload: None };
                ready!(run.poll(Some(cx.waker()), inputs)).map(drop)
            }
            Err(reason) => Err(std::mem::take(reason)),
        };

        let Definition { callback, mode, label, .. } = &*self.definition;
        match &result {
            Ok(()) => callback.results.record_success(),
            Err(reason) => {
                callback.results.record_failure(reason);
                let text = format!("Lua applet {mode} '{label}': {reason}.");
                callback.scripts.shared.log(LEVEL_ERR, text.as_bytes(), Some(exchange));
            }
        }
        Poll::Ready(result.is_ok())
    }
}

/// Iterates over the registered commands, with the index of each one's interpreter.
fn registered_commands(scripts: &Scripts) -> impl Iterator<Item = (usize, Vec<String>, Table)> {
    // The shared interpreter comes first, then the calling thread's if there is one.
    let thread_vm = (lb_wire::thread::index() + 1).min(scripts.vms.len() - 1);
    let numbers = if thread_vm > 0 { vec![0, thread_vm] } else { vec![0] };
    numbers.into_iter().flat_map(|number| {
        let commands: Vec<Table> = scripts.vms[number].exports.get("commands").unwrap_or_default();
        commands.into_iter().filter_map(move |command| Some((number, command.get("words").ok()?, command)))
    })
}

/// Lists the keywords and the usage text of each registered command.
pub(crate) fn commands(plan: &Plan) -> Vec<(Vec<String>, String)> {
    let Some(scripts) = plan.modules.get::<Scripts>() else { return Vec::new() };
    registered_commands(&scripts)
        .map(|(_, words, command)| (words, command.get("usage").unwrap_or_default()))
        .collect()
}

/// Starts the registered command that matches `words`, if there is one.
pub(crate) fn command(plan: &Plan, words: &[String], cause: Cause) -> Option<RunningCommand> {
    let scripts = plan.modules.get::<Scripts>()?;
    let (number, name, command) =
        registered_commands(&scripts).find(|(_, name, _)| words.starts_with(name))?;
    let args = words.iter().map(|word| Datum::from(word.as_str())).collect();
    let mut run = Run::new(
        &scripts.vms[number],
        command.get("run").ok()?,
        args,
        Call::background(cause, scripts.shared.settings.service_timeout),
        Label::new("a Lua command of the runtime API"),
    );

    Some(Box::new(move |cx, io| {
        let polled = match &mut run {
            Ok(run) => run.poll(Some(cx.waker()), Inputs { io: Some(io), ..Inputs::default() }).map_ok(drop),
            Err(reason) => Poll::Ready(Err(std::mem::take(reason))),
        };
        let Err(reason) = ready!(polled) else { return Poll::Ready(Ok(())) };
        let text = format!("Lua cli '{}': {reason}.", name.join(" "));
        scripts.shared.log(LEVEL_ERR, text.as_bytes(), None);
        Poll::Ready(Err(text))
    }))
}
