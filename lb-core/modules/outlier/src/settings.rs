//! The `outlier-ejection` line, and the limits that follow from it.

use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::{Mode, Place, Proxy};
use haproxy_cfg_parser::parse_time;
use haproxy_cfg_parser::setting;
use lb_proxy::model::module::{Setup, State};
use lb_proxy::model::plan::{Context, Plan};
use lb_proxy::model::proxy::Backend;
use lb_proxy::model::server::Ejection;
use lb_wire::backoff::Backoff;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

pub(crate) const KEYWORD: &str = setting::OUTLIER_EJECTION.name;

const DEFAULT_MAX_TIME: Duration = Duration::from_secs(300);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    /// Percentage points by which an outlier's failure rate exceeds that of its peers.
    pub(crate) threshold: u8,
    pub(crate) min_failures: u64,
    base_time: Duration,
    max_time: Duration,
    /// In percent.
    max_ejected: u8,
}

impl Settings {
    /// Parses the arguments of a line. `off` gives `None`.
    fn parse(words: &[ByteString]) -> Result<Option<Self>, Vec<String>> {
        if matches!(words, [word] if word == "off") {
            return Ok(None);
        }
        let mut settings = Self {
            threshold: 10,
            min_failures: 5,
            base_time: Duration::from_secs(30),
            // Zero means unset. The default depends on `base-time`, and is applied below.
            max_time: Duration::ZERO,
            max_ejected: 30,
        };

        let mut errors = Vec::new();
        let mut words = words.iter().map(ByteString::display);
        while let Some(option) = words.next() {
            let value = words.next().unwrap_or_default();
            if let Err(error) = settings.set(option, value) {
                errors.push(error);
            }
        }

        if settings.max_time.is_zero() {
            settings.max_time = DEFAULT_MAX_TIME.max(settings.base_time);
        } else if settings.max_time < settings.base_time {
            errors
                .push(format!("'max-time' must be at least 'base-time', which is {:?}", settings.base_time));
        }
        if errors.is_empty() { Ok(Some(settings)) } else { Err(errors) }
    }

    fn set(&mut self, option: &str, value: &str) -> Result<(), String> {
        let expects = |what: &str| format!("'{option}' expects {what}, not '{value}'");
        let percent = || {
            let number = value.strip_suffix('%').unwrap_or(value).parse::<u8>().ok();
            number
                .filter(|number| (1..=100).contains(number))
                .ok_or_else(|| expects("a percentage from 1 to 100"))
        };
        let time = || {
            parse_time(value)
                .filter(|time| time.as_secs() > 0)
                .ok_or_else(|| expects("a time from 1s to 24d"))
        };

        match option {
            "threshold" => self.threshold = percent()?,
            "max-ejected" => self.max_ejected = percent()?,
            "base-time" => self.base_time = time()?,
            "max-time" => self.max_time = time()?,
            "min-failures" => {
                let count = value.parse::<u64>().ok().filter(|count| *count > 0);
                self.min_failures = count.ok_or_else(|| expects("a positive number"))?;
            }
            _ => {
                return Err(format!(
                    "unknown option '{option}'; use 'threshold', 'min-failures', 'base-time', 'max-time', \
                     'max-ejected', or 'off' alone"
                ));
            }
        }
        Ok(())
    }

    /// Returns the length of ejection number `streak`, counted from 1.
    pub(crate) fn duration(&self, streak: u32) -> Duration {
        Backoff::new(self.base_time, self.max_time).nth(streak.saturating_sub(1))
    }

    /// Returns the time until an ejected server returns.
    pub(crate) fn remaining(&self, ejection: Ejection) -> Duration {
        let length = if ejection.is_active { self.duration(ejection.streak) } else { Duration::ZERO };
        length.saturating_sub(Duration::from_millis(ejection.age_millis))
    }

    /// Returns a server's number of consecutive ejections. The count resets after `max-time` without an ejection.
    pub(crate) fn streak(&self, ejection: Ejection) -> u32 {
        let is_recent = ejection.is_active || Duration::from_millis(ejection.age_millis) < self.max_time;
        if is_recent { ejection.streak } else { 0 }
    }

    /// Returns how many of `healthy` servers may be ejected at once: at least one, but never all.
    pub(crate) fn limit(&self, healthy: usize) -> usize {
        (healthy * usize::from(self.max_ejected) / 100).max(1).min(healthy.saturating_sub(1))
    }

    /// Returns the settings of the proxy's last line.
    fn from_proxy(proxy: &Proxy) -> Option<Self> {
        Self::parse(proxy.words(setting::OUTLIER_EJECTION)?).ok()?
    }
}

/// Returns the lines to validate, which include those that a later one replaces.
fn lines(proxy: &Proxy) -> impl Iterator<Item = (&[ByteString], &Place)> {
    proxy
        .lines()
        .filter(|(key, ..)| *key == setting::OUTLIER_EJECTION)
        .map(|(_, words, place)| (words, place))
}

/// The settings of the configuration's backends, by name.
struct Configured(HashMap<String, Settings>);

pub(crate) fn compile(context: &mut Context<'_>, _: &Setup<'_>) -> State {
    let config = context.config;
    // `add backend` can use a `defaults` section that no proxy of the file inherits.
    let templates: Vec<Proxy> = config
        .defaults
        .iter()
        .filter_map(|defaults| defaults.backend("template", Some(Mode::Http)).ok())
        .collect();
    let mut seen = HashSet::new();
    for (words, place) in config.proxies.iter().chain(&templates).flat_map(lines) {
        if seen.insert(place) {
            for error in Settings::parse(words).err().unwrap_or_default() {
                context.error(place, format!("'{KEYWORD}' : {error}."));
            }
        }
    }

    let mut backends = HashMap::new();
    for proxy in config.proxies.iter().filter(|proxy| proxy.kind.is_backend()) {
        let Some(settings) = Settings::from_proxy(proxy) else { continue };
        if proxy.get(setting::PROXY_RESPONSES) == Some(0) {
            let text = format!(
                "'{KEYWORD}' cannot detect failures in '{}', which has 'proxy-responses 0'.",
                proxy.name
            );
            context.error(&proxy.place, text);
        } else if matches!(proxy.mode, Mode::Http | Mode::Tcp | Mode::UDP) {
            backends.insert(proxy.name.clone(), settings);
        } else {
            let text =
                format!("'{KEYWORD}' is ignored for '{}', because it needs mode http or tcp.", proxy.name);
            context.warning(&proxy.place, text);
        }
    }
    Arc::new(Configured(backends))
}

/// Lists all backends, each with its settings if it ejects outliers.
pub(crate) fn backends(plan: &Plan) -> Vec<(Arc<Backend>, Option<Settings>)> {
    let configured = plan.modules.get::<Configured>();
    let settings = |backend: &Backend| settings_of(backend, configured.as_deref());
    plan.backends.load().iter().map(|backend| (Arc::clone(backend), settings(backend))).collect()
}

/// Returns the settings of `backend`, if it ejects outliers.
pub(crate) fn of_backend(plan: &Plan, backend: &Backend) -> Option<Settings> {
    settings_of(backend, plan.modules.get::<Configured>().as_deref())
}

fn settings_of(backend: &Backend, configured: Option<&Configured>) -> Option<Settings> {
    // A backend that was added at runtime carries its own section.
    match &backend.section {
        Some(section) => Settings::from_proxy(section),
        None => configured?.0.get(&backend.name).copied(),
    }
}
