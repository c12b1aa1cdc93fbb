//! Compiles `engine`, and rejects the settings with which `engine pingora` cannot work.
//!
//! The *engine* forwards a backend's HTTP requests to its servers. `engine pingora [NAME]` replaces lb's own engine
//! with Pingora. `NAME` selects an *application*: Pingora callbacks that a module of this program provides.

use crate::model::connect::Engine;
use crate::model::module::{self, ApplicationSpec};
use crate::model::plan::{Context, Plan};
use haproxy_cfg_parser::model::{Address, Mode, Proxy, ServerLine};
use haproxy_cfg_parser::setting;
use std::sync::Arc;

/// Returns the `NAME` of `engine pingora [NAME]`, which is empty if omitted. Returns `None` for lb's own engine.
fn application(proxy: &Proxy) -> Option<&str> {
    let (engine, rest) = proxy.words(setting::ENGINE)?.split_first()?;
    (engine == "pingora").then(|| rest.first().map_or("", |name| name.display()))
}

/// Returns the engine of a backend. Backends with the same application share one instance.
pub(super) fn of_backend(proxy: &Proxy, context: &mut Context<'_>) -> Option<Arc<dyn Engine>> {
    let name = application(proxy)?;
    let place = proxy.place_of(setting::ENGINE)?;
    // A line before the section's header comes from `defaults`, and is meant only for the HTTP backends.
    let is_inherited = place.file != proxy.place.file || place.line < proxy.place.line;
    let built = if proxy.mode != Mode::Http {
        if is_inherited {
            return None;
        }
        Err("it requires 'mode http'".to_owned())
    } else if proxy.options.accept_invalid_response {
        Err(conflict("'option accept-unsafe-violations-in-http-response'"))
    } else {
        instance(name, context)
    };
    if let Err(reason) = &built {
        context.error(place, format!("proxy '{}' : 'engine pingora' : {reason}.", proxy.name));
    }
    built.ok()
}

/// Lets `proxy`, which is added at run time, use the instance of its application that `plan` already has.
pub(super) fn share_instance(plan: &Plan, proxy: &Proxy, context: &mut Context<'_>) {
    let Some(name) = application(proxy) else { return };
    let Some(spec) =
        module::rows::<ApplicationSpec>(|module| module.applications).find(|spec| spec.name == name)
    else {
        return;
    };

    let backends = plan.backends.load();
    let added = backends.iter().filter_map(|backend| backend.section.as_deref());
    for section in plan.config.proxies.iter().chain(added) {
        if section.kind.is_backend()
            && application(section) == Some(name)
            && let Some(backend) = plan.backends.find(&section.name)
            && let Some(engine) = backend.engine()
        {
            context.engines.insert(spec.name, Arc::clone(engine));
            return;
        }
    }
}

fn instance(name: &str, context: &mut Context<'_>) -> Result<Arc<dyn Engine>, String> {
    if let Some(engine) = context.engines.get(name) {
        return Ok(Arc::clone(engine));
    }
    let all = || module::rows::<ApplicationSpec>(|module| module.applications);
    let spec = all().find(|spec| spec.name == name).ok_or_else(|| {
        let names: Vec<&str> = all().map(|spec| spec.name).filter(|name| !name.is_empty()).collect();
        let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        format!("unknown application '{name}' (this program has {known})")
    })?;
    let engine = (spec.build)(context)?;
    context.engines.insert(spec.name, Arc::clone(&engine));
    Ok(engine)
}

fn conflict(feature: &str) -> String {
    format!("{feature} needs lb's own engine; remove it, or add 'engine native' to this backend")
}

/// Fails if the engine of the context's proxy cannot reach the server of `line`.
pub(super) fn check_server(line: &ServerLine, context: &Context<'_>) -> Result<(), String> {
    if context.proxy.filter(|proxy| proxy.mode == Mode::Http).and_then(application).is_none() {
        return Ok(());
    }
    let profile = line.get(setting::HTTP_HARDENING).filter(|name| *name != "auto").unwrap_or("trusted");
    let hardening = context.config.hardening.find(profile).unwrap_or_default();
    let features = [
        (line.get(setting::PROTO) == Some("fcgi"), "'proto fcgi'"),
        (line.is_quic(), "a QUIC address"),
        (matches!(&line.address, Address::Other(kind, _) if kind == "rhttp"), "'rhttp@'"),
        (line.tfo, "'tfo'"),
        (line.has(setting::ALLOW_0RTT), "'allow-0rtt'"),
        (line.has(setting::CHECK_REUSE_POOL), "'check-reuse-pool'"),
        (!hardening.is_empty(), "a server's 'http-hardening' profile"),
    ];
    match features.into_iter().find(|(is_used, _)| *is_used) {
        Some((_, feature)) => Err(format!("'engine pingora' : {}.", conflict(feature))),
        None => Ok(()),
    }
}
