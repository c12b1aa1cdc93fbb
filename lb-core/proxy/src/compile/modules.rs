//! Compiles the configuration of extension modules, such as the cache, and the filters of each proxy.

use super::Options;
use super::filter_sequence::{Sequences, name_of};
use crate::model::filter::FilterEntry;
use crate::model::module::{self, FilterLine, FilterSpec, Setup, States};
use crate::model::plan::{Context, Plan};
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::Diagnostic;
use haproxy_cfg_parser::model::{Place, Proxy};
use std::sync::Arc;

/// Calls each registered module's `compile` hook, and collects the runtime data that the hooks return.
pub(super) fn states(options: &Options<'_>, context: &mut Context<'_>) -> States {
    let setup = Setup { previous: options.previous, world: options.world, threads: options.threads.max(1) };
    let hooks = module::all().iter().filter_map(|module| module.compile);
    States(hooks.map(|compile| compile(context, &setup)).collect())
}

/// Compiles the `filter` lines of `proxy` in order. Then appends implicit filters, such as the one that
/// `compression algo` enables without a `filter` line.
pub(super) fn filters(proxy: &Proxy, context: &mut Context<'_>) -> Box<[Arc<FilterEntry>]> {
    let specs = || module::rows(|module| module.filters);
    let lines = proxy.filter_lines();
    let implied: Vec<&FilterSpec> = specs()
        .filter(|spec| lines.iter().all(|(name, ..)| *name != spec.name))
        .filter(|spec| spec.is_implied.is_some_and(|is_implied| is_implied(proxy)))
        .collect();
    let sequences = Sequences::of(proxy, &implied.iter().map(|spec| spec.name).collect::<Vec<_>>(), context);

    let mut filters = Vec::new();
    let mut build = |spec: &FilterSpec, args: &[ByteString], place: &Place, is_implied: bool| {
        context.here = place.clone();
        let Some(filter) = (spec.build)(&FilterLine { args, place }, context) else { return };
        let positions = sequences.positions(name_of(spec.name, args), is_implied);
        filters.push(Arc::new(FilterEntry::new(spec.name, filter).at(positions)));
    };
    for (name, args, place) in &lines {
        // Skip a filter that no module implements. `supported::check` reports it as an error.
        if let Some(spec) = specs().find(|spec| spec.name == *name) {
            build(spec, args, place, false);
        }
    }
    for spec in implied {
        build(spec, &[], &proxy.place, true);
    }
    filters.into()
}

/// Lets scripts inspect the compiled configuration, and returns the diagnostics that depend on all proxies.
pub(super) fn link(plan: &Plan, options: &Options<'_>) -> Vec<Diagnostic> {
    let mut context = Context { read: Some(options.world), ..Context::new(&plan.config, None) };
    for hooks in module::all().iter().filter_map(|module| module.scripted.as_ref()) {
        (hooks.link)(plan, &mut context);
    }
    check_acme_maps(plan, &mut context);
    context.take_diagnostics()
}

/// Warns about maps for `http-01` responses that do not exist, because no rule or script uses them.
fn check_acme_maps(plan: &Plan, context: &mut Context<'_>) {
    for acme in plan.config.acmes.iter().filter(|acme| matches!(acme.challenge, None | Some("http-01"))) {
        if let Some((_, map)) = acme.texts.iter().rfind(|(keyword, _)| *keyword == "map")
            && plan.references.iter().all(|list| list.is_unused() || list.file.as_ref() != Some(map))
        {
            let text = format!("no rule uses the map '{map}', so http-01 challenges get no response");
            context.advise(&acme.place, format!("acme: section '{}' : {text}.", acme.name));
        }
    }
}
