//! The `geoip` converter, which looks addresses up in MaxMind DB (MMDB) files.
//!
//! A worker has one private copy of each file, which all its threads and plans share. Mapping the file itself would
//! expose lookups to a partial update, and would raise `SIGBUS` once the file is truncated.

mod database;
mod field;
mod registry;
mod source;
mod status;
mod sys;
mod verify;
mod watch;

use field::Field;
use haproxy_cfg_parser::{SystemWorld, World, raw};
use lb_proxy::base::privileged::{Grants, Operation};
use lb_proxy::base::sample::{Sample, Type};
use lb_proxy::model::module::{Module, TaskSpec};
use lb_proxy::model::plan::{Context, Plan};
use lb_proxy::model::sample::converter::{self, Built, convert};
use lb_proxy::model::sample::fetch::Args;
use registry::{Registry, sources};

/// The GeoIP module.
pub static MODULE: Module = Module {
    name: "geoip",
    converters: &[convert("geoip", Type::Ip, Type::Str, build)],
    commands: &[status::SHOW, status::GET],
    compile: Some(registry::compile),
    metrics: Some(status::metrics),
    problems: Some(status::problems),
    grants: Some(grants),
    task: Some(TaskSpec {
        is_needed: |plan| !sources(plan).is_empty(),
        start: |_| Box::<watch::Watchers>::default(),
    }),
    ..Module::EMPTY
};

/// Compiles `geoip(FILE,FIELD[,DEFAULT])`.
fn build(args: &Args<'_>, context: &mut Context<'_>) -> Built {
    let usage = "expects a file, a field such as 'country.iso_code', and optionally a default value";
    let file = args.bytes(0).ok_or(usage)?;
    let field = args.text(1)?.ok_or(usage)?;
    if args.bytes(3).is_some() {
        return Err(usage.into());
    }
    let field = Field::parse(field)?;
    let default = args.bytes(2).map(|text| text.to_vec());

    let registry = context.modules.get::<Registry>().ok_or("only a proxy's lines can use this converter")?;
    let place = context.here.clone();
    let path = raw::os_text(context.config.global.default_directory(&place).join(file.as_path()));
    let system = SystemWorld::default();
    let world: &dyn World = context.read.unwrap_or(&system);
    let (source, has_field) = registry
        .open(&path, &field, world.without_default_path().unwrap_or(world))
        .map_err(|reason| format!("cannot load '{path}': {reason}"))?;
    if !has_field {
        // With a misspelt field, a `deny` rule would never match.
        let reason = format!("no record of '{path}' has a value at '{}'", field.text);
        if default.is_none() {
            return Err(reason);
        }
        context.warning(&place, format!("'geoip' : {reason}."));
    }

    let field = source.require(field);
    converter::with((source, field, default), |(source, field, default), input, _| {
        let found = source.lookup(input.to_ip()?, field);
        found.map(Sample::owned).or_else(|| default.as_deref().map(Sample::str))
    })
}

fn grants(plan: &Plan, grants: &mut Grants) {
    if lb_proxy::base::privileged::is_monitor() {
        // Validation is over, and the worker is about to load its own copy.
        for source in sources(plan) {
            source.database.store(None);
        }
    }
    grants.0.extend(sources(plan).iter().map(|source| (Operation::Open, source.path.clone())));
}
