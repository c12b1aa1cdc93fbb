//! The files of one configuration. A reload shares them with the running plan, so that a long session on an old plan
//! keeps no old version in memory.

use crate::database::{Database, Stamp};
use crate::field::Field;
use crate::source::Source;
use haproxy_cfg_parser::{World, raw};
use lb_proxy::base::privileged;
use lb_proxy::model::module::{Setup, State};
use lb_proxy::model::plan::{Context, Plan};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Weak};

const MAX_FIELD_CHECKS: usize = 1024;

/// Whether a verified version of a file has a field, which can take a pass over all records to determine.
struct FieldCheck {
    stamp: Stamp,
    field: String,
    is_present: bool,
}

/// The latest results. They are per process, so that a monitor can validate a reload without a copy of the file.
static FIELD_CHECKS: Mutex<Vec<FieldCheck>> = Mutex::new(Vec::new());

pub(crate) struct Registry {
    used: Mutex<BTreeMap<String, Result<Arc<Source>, String>>>,
    inherited: Vec<Weak<Source>>,
}

pub(crate) fn compile(_: &mut Context<'_>, setup: &Setup<'_>) -> State {
    let inherited = setup.previous.map(sources).unwrap_or_default().iter().map(Arc::downgrade).collect();
    Arc::new(Registry { used: Mutex::default(), inherited })
}

pub(crate) fn sources(plan: &Plan) -> Vec<Arc<Source>> {
    let Some(registry) = plan.modules.get::<Registry>() else { return Vec::new() };
    registry.used.lock().values().flatten().cloned().collect()
}

impl Registry {
    /// Returns the source for `path`, and whether any of its records has `field`.
    pub(crate) fn open(
        &self,
        path: &str,
        field: &Field,
        world: &dyn World,
    ) -> Result<(Arc<Source>, bool), String> {
        let earlier = self.used.lock().get(path).cloned().transpose()?;
        let source = match earlier.filter(|source| source.database.load().is_some()) {
            Some(source) => has_field(&source, field).map(|is_present| (source, is_present)),
            None => self.load(path, field, world),
        };
        let source = source.map_err(|error| error.to_string());
        self.used.lock().insert(path.to_owned(), source.clone().map(|(source, _)| source));
        source
    }

    fn load(&self, path: &str, field: &Field, world: &dyn World) -> io::Result<(Arc<Source>, bool)> {
        let source = match world.open(&raw::path(path))? {
            None => Source::new(path, Some(Database::from_bytes(&world.read(&raw::path(path))?)?)),
            Some(file) => {
                let stamp = Stamp::from_file(&file)?;
                if privileged::is_monitor()
                    && let Some(is_present) = cached_check(stamp, field)
                {
                    return Ok((Source::new(path, None), is_present));
                }

                let running =
                    self.inherited.iter().filter_map(Weak::upgrade).find(|source| source.path == path);
                let source = running.unwrap_or_else(|| Source::new(path, None));
                match source.update(&file)? {
                    // The running rules keep their version of the file.
                    Some(incompatible) => Source::new(path, Some(incompatible.database)),
                    None => source,
                }
            }
        };
        has_field(&source, field).map(|is_present| (source, is_present))
    }
}

fn cached_check(stamp: Stamp, field: &Field) -> Option<bool> {
    FIELD_CHECKS
        .lock()
        .iter()
        .find(|check| check.stamp == stamp && check.field == field.text)
        .map(|check| check.is_present)
}

fn has_field(source: &Source, field: &Field) -> io::Result<bool> {
    let Some(database) = source.database.load_full() else { return Ok(false) };
    let Some(stamp) = database.stamp else { return database.has_field(field) };
    if let Some(is_present) = cached_check(stamp, field) {
        return Ok(is_present);
    }

    let is_present = database.has_field(field)?;
    let mut checks = FIELD_CHECKS.lock();
    checks.insert(0, FieldCheck { stamp, field: field.text.clone(), is_present });
    checks.truncate(MAX_FIELD_CHECKS);
    Ok(is_present)
}
