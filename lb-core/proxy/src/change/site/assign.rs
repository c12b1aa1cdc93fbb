//! Gives keys their values in a running plan.

use super::running::{holds, probe, probes, read};
use crate::base::pattern::{Reference, Versions};
use crate::change::{ApplyChange, CheckChange, backend, find, find_list, settle_edit};
use crate::compile::{self, DeleteBlocker};
use crate::model::check::Probe;
use crate::model::module;
use crate::model::plan::Plan;
use crate::model::proxy::Backend;
use crate::model::sample::RuntimeName;
use crate::model::server::cookie::DynamicCookie;
use crate::model::server::{Server, admin};
use crate::model::written::{self, Cause};
use haproxy_cfg_parser::model::Hardening;
use lb_overrides::{Assignment, Failure, Key, Limit, Secret, ServerField, Value};
use lb_tls::{FileCopy, Seeds};
use lb_wire::change::{self, Change, CheckTarget};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

type Assigned = Result<(), Failure>;

pub(super) fn assign(plan: &Plan, assignments: &[Assignment]) -> Vec<(Key, Failure)> {
    let is_same_list =
        |one: &Assignment, other: &Assignment| one.key.list().is_some() && one.key.list() == other.key.list();

    let mut failures = Vec::new();
    let mut premature = Vec::new();
    for group in assignments.chunk_by(is_same_list) {
        // Signal that this thread is alive, because a long series of changes could be mistaken for a hang.
        lb_wire::thread::Progress::advance();
        let results = match group.first().and_then(|first| first.key.list()).map(|list| find_list(plan, list))
        {
            Some(Ok(list)) => assign_entries(list, group),
            Some(Err(reason)) => vec![Err(Failure::Refused(reason)); group.len()],
            None => group.iter().map(|assignment| assign_setting(plan, assignment)).collect(),
        };
        for (assignment, result) in group.iter().zip(results) {
            match (&assignment.key, result) {
                (_, Ok(())) => {}
                (Key::Tls(_), Err(_)) => premature.push(assignment),
                (key, Err(failure)) => failures.push((key.clone(), failure)),
            }
        }
    }

    // A crt-list needs its certificates, and a certificate can be deleted only once no list has it.
    for assignment in premature {
        failures
            .extend(assign_setting(plan, assignment).err().map(|failure| (assignment.key.clone(), failure)));
    }
    failures
}

/// Makes several assignments in one list, whose lookup structures are then updated only once.
fn assign_entries(list: &Reference, assignments: &[Assignment]) -> Vec<Assigned> {
    let order = assignments.last().and_then(|last| last.order.as_ref());
    // A change would make the list count as edited.
    if assignments.iter().all(|assignment| has_no_effect(&list.versions(), assignment))
        && order.is_none_or(|order| list.is_arranged(order))
    {
        return Vec::new();
    }

    // The nodes' files may use the list in different ways. Checking locks the list, so it comes first.
    let check = |assignment: &Assignment| match (&assignment.key, &assignment.value) {
        (Key::Entry { key, .. }, Some(value)) if !has_no_effect(&list.versions(), assignment) => {
            value.entries().iter().try_for_each(|value| list.check(key, value.as_deref()))
        }
        _ => Ok(()),
    };
    let checked: Vec<_> = assignments.iter().map(check).collect();
    let restores_file = assignments.iter().any(|assignment| assignment.value.is_none());
    let file = (restores_file || order.is_some()).then(|| Arc::clone(list.loaded()));

    let kind = if list.is_map() { "map" } else { "acl" };
    let results = list.change(|versions| {
        let mut results = Vec::with_capacity(assignments.len());
        for (assignment, checked) in assignments.iter().zip(checked) {
            if assignment.value.is_none() {
                versions.clear(None);
                for (key, value) in file.iter().flat_map(|file| file.iter()) {
                    versions.add(None, key, value.as_deref(), kind)?;
                }
            }
            results.push(
                checked.and_then(|()| assign_in_list(versions, assignment, kind)).map_err(Failure::Refused),
            );
        }
        if let Some((order, file)) = order.zip(file.as_ref()) {
            versions.arrange(file, order);
        }
        Ok(results)
    });
    results.unwrap_or_default()
}

fn has_no_effect(versions: &Versions, assignment: &Assignment) -> bool {
    match (&assignment.key, &assignment.value) {
        (Key::Entry { key, .. }, Some(value)) => {
            !assignment.is_moved && versions.values_of(key) == value.entries()
        }
        _ => false,
    }
}

fn assign_in_list(versions: &mut Versions, assignment: &Assignment, kind: &str) -> Result<(), String> {
    let Some(value) = &assignment.value else { return Ok(()) };
    match (&assignment.key, value) {
        (Key::Entry { key, .. }, Value::Entry(Some(value))) if versions.has(key) => {
            versions.set(key, value)?
        }
        (Key::Entry { key, .. }, Value::Entry(None)) if versions.has(key) => {}
        (Key::Entry { key, .. }, _) => {
            if assignment.is_moved && versions.has(key) {
                versions.delete(key)?;
            }
            set_entries(versions, key, value.entries(), kind)?;
        }
        (_, Value::Versions { current, next }) => versions.renumber(*current, *next),
        (Key::Part { version, .. }, Value::Absent) if *version > versions.current() => {
            versions.clear(Some(*version))
        }
        _ => {
            if let Some((_, edit)) = value.change().and_then(Change::as_patterns) {
                settle_edit(edit, versions, kind)?;
            }
        }
    }
    Ok(())
}

/// Gives the entries of `key` the values `wanted`. They keep their positions, because the first match wins in some maps.
fn set_entries(
    versions: &mut Versions,
    key: &str,
    wanted: &[Option<String>],
    kind: &str,
) -> Result<(), String> {
    let running = versions.values_of(key);
    let mut surplus = running.len().saturating_sub(wanted.len());
    let mut nth = 0;
    for old in &running {
        let new = wanted.get(nth as usize);
        if new != Some(old) && surplus > 0 {
            versions.delete_nth(key, nth)?;
            surplus -= 1;
            continue;
        }
        if let Some(Some(new)) = new.filter(|new| *new != old) {
            versions.set_nth(key, nth, new)?;
        }
        nth += 1;
    }
    for value in wanted.iter().skip(running.len()) {
        versions.add(None, key, value.as_deref(), kind)?;
    }
    Ok(())
}

fn assign_setting(plan: &Plan, assignment: &Assignment) -> Assigned {
    let Assignment { key, value, is_new, is_from_rule, .. } = assignment;
    let is_held = value.as_ref().is_some_and(|value| holds(plan, key, value));
    let replacement = value.as_ref().filter(|value| **value != Value::Declared);
    match (key, value) {
        (Key::Server { field: ServerField::Line, .. } | Key::Backend(_), _) if is_held => Ok(()),
        (Key::Server { backend, server, field: ServerField::Line }, _) => {
            replace_server(plan, backend, server, replacement)
        }
        (Key::Backend(name), _) => replace_backend(plan, name, replacement),
        (_, None) => Ok(()),
        (_, Some(Value::FromAgent(change))) => apply_report(plan, change),
        // An operator's value stays when the agent goes, even if the agent has reported the same.
        _ if is_held && !is_new && !matches!(read(plan, key), Some(Value::FromAgent(_))) => Ok(()),
        (Key::Variable(name), Some(value)) => {
            let name =
                RuntimeName::parse(name).ok_or_else(|| Failure::Refused("Variable not found.".into()))?;
            let value = if let Value::Variable(value) = value { Some(value.into()) } else { None };
            if !is_from_rule && let Some(value) = value.clone() {
                name.key().set_process(value);
            } else {
                // A value beyond this node's size limits is dropped, as it would be if a rule had set it here.
                let _ = plan.checks.exchange().set_named_var(&name, value);
            }
            Ok(())
        }
        (Key::DnsSlot { backend, server }, Some(value)) => {
            find(plan, backend, server).map_err(Failure::Refused)?;
            let slot = if let Value::DnsSlot(slot) = value { Some(slot.clone()) } else { None };
            written::receive_dns_slot(backend, server, slot);
            Ok(())
        }
        (_, Some(Value::File(bytes))) => install_file(plan, assignment, bytes).map_err(Failure::Refused),
        (Key::Limit(limit), Some(Value::Variable(change::Value::Int(number)))) => {
            match limit {
                Limit::CompressionRate => plan.compression_rate.store(number.cast_unsigned(), Relaxed),
                _ => plan.tls_rate.set_max(u32::try_from(*number).unwrap_or(u32::MAX)),
            }
            Ok(())
        }
        (Key::Hardening(name), Some(Value::Variable(change::Value::Int(bits)))) => {
            let missing = || Failure::Refused("Unknown http-hardening profile.".to_owned());
            let profile = plan.config.hardening.id(name).ok_or_else(missing)?;
            plan.hardening.replace(profile, Hardening::from_bits(u32::try_from(*bits).unwrap_or_default()));
            Ok(())
        }
        (Key::DynamicCookie(name) | Key::DynamicCookieKey(name), Some(value)) => {
            DynamicCookie::edit(&backend(plan, name).map_err(Failure::Refused)?.pool, |cookie| match value {
                Value::Entry(key) => cookie.key.clone_from(key),
                _ => cookie.is_enabled = *value == Value::Variable(change::Value::Bool(true)),
            });
            Ok(())
        }
        (_, Some(Value::Setting(change))) if Key::of(change).as_ref() == Some(key) => {
            apply_setting(plan, change, assignment).map_err(Failure::Refused)
        }
        _ => Ok(()),
    }
}

fn install_file(plan: &Plan, assignment: &Assignment, bytes: &[u8]) -> Result<(), String> {
    let malformed = |error: postcard::Error| error.to_string();
    match &assignment.key {
        Key::Secret(Secret::TicketSeeds) => {
            let (seeds, _): (Seeds, i64) = postcard::from_bytes(bytes).map_err(malformed)?;
            plan.store.seed(&seeds);
        }
        Key::Secret(Secret::ResetKey) => {
            let key = postcard::from_bytes(bytes).map_err(malformed)?;
            for set_key in module::all().iter().filter_map(|module| module.set_cluster_key) {
                set_key(key);
            }
        }
        _ => {
            let copy: FileCopy = postcard::from_bytes(bytes).map_err(malformed)?;
            // No edit dates a certificate without a file, as from ACME, so an earlier one never replaces a newer one.
            let is_certain = assignment.is_new || plan.store.file_hash(&copy.key()) != 0;
            if !plan.store.holds(&copy) {
                plan.store.apply_copy(&copy, is_certain)?;
            }
        }
    }
    Ok(())
}

fn apply_setting(plan: &Plan, change: &Change, assignment: &Assignment) -> Result<(), String> {
    let Some((backend, name)) = change.server() else {
        return match change {
            Change::GlobalMaxconn { maxconn }
                if *maxconn > plan.maxconn.saturating_add(plan.maxconn_reserve) =>
            {
                Err("Value out of range.".to_owned())
            }
            _ => change.apply(plan),
        };
    };

    let server = find(plan, backend, name)?;
    let has_probes = probes(&server).next().is_some();
    let is_forced_health = has_probes && matches!(change, Change::Health { .. } | Change::Agent { .. });
    if is_forced_health && !assignment.is_new {
        // Checks have overridden an earlier command. Only the health that disabled checks have frozen is restored.
        if !assignment.is_from_rule || read(plan, &assignment.key).is_none() {
            return Ok(());
        }
    }
    if let Change::Aim { agent, .. } = change
        && let Some(probe) = probe(&server, *agent)
    {
        *probe.target() = CheckTarget::default();
    }
    change.apply(plan)?;

    // A node that starts later cannot derive this health from the commands.
    let freezes_health = has_probes
        && matches!(change, Change::Checks { enabled: false, .. })
        && !probes(&server).any(Probe::is_local);
    if assignment.is_new && is_forced_health {
        written::mark(Cause::Task, false, || assignment.key.clone());
    } else if assignment.is_new && freezes_health {
        written::mark(Cause::Task, false, || Key::server(backend, name, ServerField::Health));
    }
    Ok(())
}

/// Applies what an agent has reported to another node. The value still counts as the agent's, not as an operator's.
fn apply_report(plan: &Plan, change: &Change) -> Assigned {
    let Some((backend, name)) = change.server() else { return Ok(()) };
    let server = find(plan, backend, name).map_err(Failure::Refused)?;
    if !server.accepts_shared_report() || change.admit(plan).is_err() {
        return Ok(());
    }
    server.track_agent_changes(|| match *change {
        Change::State { state, .. } => _ = server.administer(state),
        Change::Weight { weight, .. } => server.set_weight(weight),
        Change::ServerMaxconn { maxconn, .. } => server.set_maxconn(maxconn),
        Change::Agent { up, .. } => server.adopt_agent_health(up),
        _ => {}
    });
    Ok(())
}

/// Deletes a server, and adds the one that `value` describes. With `None`, leaves the server that the file declares.
fn replace_server(plan: &Plan, backend_name: &str, name: &str, value: Option<&Value>) -> Assigned {
    if let Ok(server) = find(plan, backend_name, name)
        && (value.is_some() || server.is_added())
    {
        delete_server(plan, &*backend(plan, backend_name).map_err(Failure::Refused)?, &server)?;
    }
    match value {
        Some(value) => {
            value.change().map_or(Ok(()), |addition| addition.apply(plan).map_err(Failure::Refused))
        }
        None => compile::restore_server(plan, backend_name, name).map_err(Failure::Refused),
    }
}

fn delete_server(plan: &Plan, backend: &Backend, server: &Arc<Server>) -> Assigned {
    let failure = |blocker: DeleteBlocker| match blocker {
        DeleteBlocker::Transient(_) => Failure::Delayed,
        DeleteBlocker::Permanent(reason) => Failure::Refused(reason.to_owned()),
    };
    compile::check_unreferenced(plan, server).map_err(failure)?;
    // The server was in maintenance on the node that received the command, but may not be on this one.
    server.set_admin(admin::FORCED_MAINT, 0);
    compile::removable(plan, server).map_err(failure)?;
    compile::delete_server(plan, backend, &server.name).map_err(Failure::Refused)
}

/// Like [`replace_server`], for a backend.
fn replace_backend(plan: &Plan, name: &str, value: Option<&Value>) -> Assigned {
    if let Some(backend) = plan.backends.find(name)
        && (value.is_some() || backend.section.is_some())
    {
        // The file may have come to use the backend.
        if plan.referenced_backends.contains(&backend.name) {
            return Change::DeleteBackend { backend: name.to_owned() }.check(plan).map_err(Failure::Refused);
        }
        backend.published.store(false, Relaxed);
        for server in backend.servers.load().iter().rev() {
            delete_server(plan, &backend, server)?;
        }
        if let Err(DeleteBlocker::Transient(_)) = compile::backend_removable(plan, &backend) {
            return Err(Failure::Delayed);
        }
        compile::delete_backend(plan, name).map_err(Failure::Refused)?;
    }
    value.and_then(Value::change).map_or(Ok(()), |addition| addition.apply(plan).map_err(Failure::Refused))
}
