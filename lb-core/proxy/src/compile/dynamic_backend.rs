//! Creates backends from named `defaults` sections at runtime, and deletes backends (management
//! guide 9.3 "add backend", "del backend").
//!
//! These functions modify the *plan*, which is the running compiled configuration. An added backend has no section in
//! the file, so it stores its own in `Backend::section`. That field is `None` for a backend from the file.

use super::dynamic::{DeleteBlocker, message_without_location};
use super::{Options, backend, frontend, registry};
use crate::base::pattern::References;
use crate::model::plan::{Context, Plan, guid};
use crate::model::proxy::Backend;
use haproxy_cfg_parser::model::{Mode, Proxy};
use haproxy_cfg_parser::{Severity, SystemWorld};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// Adds an empty backend that inherits its settings from the section named by `defaults`. The backend
/// receives no traffic until it is published.
///
/// # Errors
/// Fails if the name or GUID is in use, or the `defaults` section is missing or unsuitable.
pub(crate) fn add_backend(
    plan: &Plan,
    name: &str,
    defaults: &str,
    is_http: Option<bool>,
    guid: Option<&str>,
) -> Result<(), String> {
    insert(plan, &check_backend(plan, name, defaults, is_http, guid)?, defaults, None)
}

/// Returns the section that [`add_backend`] would compile. Changes nothing.
pub(crate) fn check_backend(
    plan: &Plan,
    name: &str,
    defaults: &str,
    is_http: Option<bool>,
    guid: Option<&str>,
) -> Result<Proxy, String> {
    let mode = is_http.map(|is_http| if is_http { Mode::Http } else { Mode::Tcp });
    // The name of a running backend is checked below, because the file's may have been deleted.
    let in_file = plan.sections_named(name).find(|proxy| proxy.kind.is_frontend() || proxy.disabled);
    if let Some(kind) = in_file.map(|proxy| proxy.kind.name()) {
        return Err(name_in_use(kind, name));
    }
    if plan.backends.find(name).is_some() {
        return Err(name_in_use("backend", name));
    }

    let section = plan.config.defaults.iter().rfind(|section| section.name == defaults);
    let mut proxy =
        section.ok_or_else(|| format!("Cannot find default proxy '{defaults}'."))?.backend(name, mode)?;
    if matches!(proxy.mode, Mode::Other(_)) {
        return Err("Only TCP and HTTP backends can be added.".into());
    }
    if let Some(guid) = guid {
        guid::check_unused(plan, guid)?;
        guid::set(&mut proxy, guid);
    }
    Ok(proxy)
}

/// Adds and deletes backends in the reloaded `plan`, so that it reflects the `add backend` and `del backend` commands
/// run on `previous`. Both plans must come from the same configuration text.
pub(super) fn repeat_backend_changes(previous: &Plan, plan: &Plan) {
    // Keep the file's backends that have been neither deleted nor replaced by an added one. The closure cannot fail.
    _ = plan.backends.edit(|backends| {
        backends.retain(|backend| {
            previous.backends.find(&backend.name).is_some_and(|existing| existing.section.is_none())
        });
        Ok(())
    });

    // Compile the added backends again.
    for section in previous.backends.load().iter().filter_map(|backend| backend.section.as_ref()) {
        if let Err(error) = insert(plan, section, "", Some(previous)) {
            let text = format!("Backend {} could not be kept: {error}", section.name);
            lb_wire::process::report(lb_wire::process::Severity::Warning, &text);
        }
    }
}

fn name_in_use(kind: &str, name: &str) -> String {
    format!("Error during backend creation : name is already used by other proxy '{kind} {name}'.")
}

/// Compiles `proxy` and adds it to `plan`. `defaults` is the name of its `defaults` section, and appears only in an
/// error message.
fn insert(plan: &Plan, proxy: &Proxy, defaults: &str, previous: Option<&Plan>) -> Result<(), String> {
    let world = SystemWorld::default();
    // The list of VIPs only affects listeners, which a backend does not have.
    let options =
        Options { threads: plan.threads, maxconn: u64::from(plan.maxconn), previous, ..Options::new(&world) };

    let mut context = Context::new(&plan.config, Some(proxy));
    context.directory = Arc::clone(&plan.directory);
    context.references = Arc::new(References::sharing(&plan.references));
    context.store = Arc::clone(&plan.store);
    context.resolvers.clone_from(&plan.resolvers);
    context.rings.clone_from(&plan.rings);
    context.cases.clone_from(&plan.header_cases);
    context.modules.clone_from(&plan.modules);
    super::engine::share_instance(plan, proxy, &mut context);
    context.filters = super::modules::filters(proxy, &mut context);

    // The ID 0 is a placeholder until the backend is inserted below.
    let compiled = backend::backend(proxy, 0, &options, &mut context);
    let logger = frontend::logger(proxy, &mut context);
    if let Some(error) = context.diagnostics.iter().find(|finding| finding.severity == Severity::Alert) {
        return Err(message_without_location(&error.message));
    }
    // The plan's lists are fixed, so no command or edit would reach another file.
    let new_lists = context.references.finish();
    if let Some(file) = new_lists.iter().find_map(|list| list.file.as_deref()) {
        return Err(format!(
            "Defaults section '{defaults}' uses the list '{file}', which no rule of a frontend or backend has loaded."
        ));
    }

    let mut compiled = compiled.ok_or("Failed to create the backend.")?;
    compiled.logger = logger;
    // A new backend starts unpublished. One that a reload keeps may share its `published` flag with the running
    // backend, so the flag must keep its value.
    let before = previous.and_then(|previous| previous.backends.find(&proxy.name));
    compiled.published.store(before.is_some_and(|before| before.is_published()), Relaxed);
    compiled.section = Some(Arc::new(proxy.clone()));
    registry::configure_backend(&compiled);

    plan.backends.edit(|backends| {
        if backends.iter().any(|existing| existing.name == proxy.name) {
            return Err(name_in_use("backend", &proxy.name));
        }
        let frontend_ids = plan.frontends.iter().map(|frontend| frontend.id);
        let backend_ids = backends.iter().map(|backend| backend.id);
        compiled.id = frontend_ids.chain(backend_ids).max().unwrap_or(0) + 1;
        if let Some(claim) = guid::Claim::of_backend(&compiled) {
            claim.register(plan);
        }
        backends.push(Arc::new(compiled));
        Ok(())
    })?;

    plan.revise_backends();
    Ok(())
}

/// Checks that a backend can get no new traffic, and that nothing refers to it.
pub(crate) fn check_backend_unused(plan: &Plan, backend: &Backend) -> Result<(), DeleteBlocker> {
    if plan.frontend_named(&backend.name).is_some_and(|frontend| frontend.id == backend.id) {
        return Err(DeleteBlocker::Permanent("Cannot delete a listen section."));
    }
    if plan.referenced_backends.contains(&backend.name) {
        return Err(DeleteBlocker::Permanent(
            "This proxy cannot be removed at runtime due to other configuration elements pointing to it.",
        ));
    }
    if backend.is_published() {
        return Err(DeleteBlocker::Permanent("Backend must be unpublished prior to its deletion."));
    }
    Ok(())
}

/// Checks whether a backend can be deleted.
///
/// # Errors
/// Returns the condition that prevents deletion.
pub fn backend_removable(plan: &Plan, backend: &Backend) -> Result<(), DeleteBlocker> {
    check_backend_unused(plan, backend)?;
    if !backend.servers.load().is_empty() {
        return Err(DeleteBlocker::Permanent("Only a backend without server can be deleted."));
    }
    if backend.stats.current.load(Relaxed) > 0 {
        return Err(DeleteBlocker::Transient("Backend still has streams attached to it, cannot remove it."));
    }
    Ok(())
}

/// Deletes a backend, which must be unpublished, unreferenced and without servers.
///
/// # Errors
/// Returns the reason why the backend cannot be deleted.
pub(crate) fn delete_backend(plan: &Plan, name: &str) -> Result<(), String> {
    plan.backends.edit(|backends| {
        let position =
            backends.iter().position(|existing| existing.name == name).ok_or("No such backend.")?;
        let backend = backends.get(position).ok_or("No such backend.")?;
        backend_removable(plan, backend).map_err(DeleteBlocker::message)?;
        if let Some(claim) = guid::Claim::of_backend(backend) {
            claim.release(plan);
        }
        backends.remove(position);
        Ok(())
    })?;
    plan.revise_backends();
    Ok(())
}
