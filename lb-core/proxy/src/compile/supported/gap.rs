//! Builds the compatibility report of `lb -c`: every difference from HAProxy that affects a
//! configuration, even an invalid one.

use super::difference::DIFFERENCES;
use super::{Support, subject, support, unsupported_uses};
use crate::base::pattern::ListCache;
use crate::compile::{self, Options, PlanUse};
use haproxy_cfg_parser::model::{Config, Place, Refusal};
use haproxy_cfg_parser::tables::section_of;
use haproxy_cfg_parser::{Diagnostic, DiagnosticKind, Severity, World, WorldWrapper};
use std::borrow::Cow;
use std::collections::HashSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::Path;
use std::sync::Arc;

/// Number of servers from `server-template` lines above which the report compiles only the first of each line.
const MAX_COMPILED_TEMPLATE_SERVERS: u64 = 100_000;

/// The way in which lb's handling of a line differs from HAProxy's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The feature is not implemented, so lb rejects the configuration.
    Unbuilt,
    /// lb accepts the line but behaves differently from HAProxy.
    Differs,
    /// The keyword tunes HAProxy internals and has no effect in lb.
    Ignored,
}

/// An incompatibility with HAProxy on one configuration line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The type of incompatibility.
    pub kind: Kind,
    /// The feature area, such as `QUIC`.
    pub subject: &'static str,
    /// An explanation and a suggested alternative.
    pub reason: Cow<'static, str>,
    /// The keyword, action, fetch or option. Empty if `reason` already names it.
    pub word: &'static str,
    /// The location of the line.
    pub place: Place,
}

/// Returns all incompatibilities with HAProxy in `config`, which may be invalid or incomplete.
/// Reads files through `world` and performs no DNS lookups.
pub fn gaps(config: &Arc<Config>, world: &dyn World) -> Vec<Gap> {
    let mut gaps: Vec<Gap> = unsupported_uses(config)
        .map(|used| {
            let word = used.word;
            let (kind, subject, reason) = match support(&word) {
                Support::Refused(reason) => {
                    (Kind::Unbuilt, subject(word.class, section_of(word.section), word.name), reason)
                }
                _ => (
                    Kind::Ignored,
                    "Tuning",
                    "the setting tunes HAProxy internals, or enables behaviour that lb always has",
                ),
            };
            Gap { kind, subject, reason: reason.into(), word: word.name, place: used.place }
        })
        .collect();
    gaps.extend(unsupported_values(config, world));
    for difference in DIFFERENCES {
        let gap = |place| Gap {
            kind: Kind::Differs,
            subject: difference.subject,
            reason: difference.text.into(),
            word: "",
            place,
        };
        gaps.extend((difference.places)(config).into_iter().map(gap));
    }
    gaps
}

/// Finds supported keywords used with unsupported values, by compiling the configuration.
fn unsupported_values(config: &Arc<Config>, world: &dyn World) -> Vec<Gap> {
    let world = Offline(world);
    let config = with_small_templates(config);
    let no_lists = ListCache::default();
    let options = Options { plan_use: PlanUse::Validation(&no_lists), ..Options::new(&world) };
    let diagnostics = match compile::compile(&config, &options) {
        Ok((_, diagnostics)) | Err(diagnostics) => diagnostics,
    };

    let mut seen = HashSet::new();
    diagnostics
        .into_iter()
        .filter_map(|diagnostic| gap_from_diagnostic(&diagnostic))
        .filter(|gap| seen.insert((gap.place.clone(), gap.reason.clone())))
        .collect()
}

/// Shortens the `server-template` lines if they have too many servers. The servers of a line have the same gaps, and
/// their number may be the very reason why the configuration was rejected.
fn with_small_templates(config: &Arc<Config>) -> Arc<Config> {
    let templates = config.proxies.iter().flat_map(|proxy| &proxy.servers).filter_map(|line| line.template);
    let count: u64 = templates.map(|(low, high)| u64::from(high.saturating_sub(low)) + 1).sum();
    if count <= MAX_COMPILED_TEMPLATE_SERVERS {
        return Arc::clone(config);
    }

    let mut config = Config::clone(config);
    for line in config.proxies.iter_mut().flat_map(|proxy| &mut proxy.servers) {
        if let Some((low, _)) = line.template {
            Arc::make_mut(line).template = Some((low, low));
        }
    }
    Arc::new(config)
}

/// Converts a diagnostic of the compiler into an incompatibility. Returns `None` for ordinary configuration errors.
fn gap_from_diagnostic(diagnostic: &Diagnostic) -> Option<Gap> {
    let place = diagnostic.place.clone()?;
    let start = format!("{place}] : ");
    let text = diagnostic.message.split_once(&start).map_or(diagnostic.message.as_str(), |(_, text)| text);
    let (kind, subject) = match (diagnostic.kind, diagnostic.severity) {
        // `gaps` has already listed the ignored keywords.
        (DiagnosticKind::IgnoredKeyword, _) => return None,
        (DiagnosticKind::Difference { subject }, _) => (Kind::Differs, subject),
        (_, Severity::Notice) => (Kind::Differs, "Other"),
        (_, Severity::Alert) => (Kind::Unbuilt, quoted_refusal(text)?.subject()),
        _ => return None,
    };
    Some(Gap { kind, subject, reason: text.trim_end_matches('.').to_owned().into(), word: "", place })
}

/// Returns the refusal whose whole message `text` includes.
///
/// A refusal has no [`DiagnosticKind`], because many reach the compiler as the `String` error of a module's callback,
/// such as a converter's `build` function.
fn quoted_refusal(text: &str) -> Option<Refusal> {
    Refusal::ALL.iter().copied().find(|refusal| text.contains(&refusal.to_string()))
}

/// An environment that resolves every host to localhost, so that compilation never waits for DNS.
struct Offline<'a>(&'a dyn World);

impl WorldWrapper for Offline<'_> {
    fn inner(&self) -> &dyn World {
        self.0
    }

    fn resolves(&self, _: &str) -> bool {
        true
    }

    fn addresses(&self, _: &str) -> io::Result<Vec<IpAddr>> {
        Ok(vec![Ipv4Addr::LOCALHOST.into()])
    }

    fn modified(&self, _: &Path) -> Option<std::time::SystemTime> {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use haproxy_cfg_parser::{Source, SystemWorld, parse};

    #[test]
    fn each_notice_is_listed_once_under_its_heading() {
        let text = "global
                tune.buffers.limit 100
            backend b
                mode tcp
                http-send-name-header x-server\n";
        let world = SystemWorld::default();
        let (config, _) = parse(&[Source::new("a.cfg", text)], &world);
        let gaps = gaps(&Arc::new(config), &world);
        let listed: Vec<_> = gaps.iter().map(|gap| (gap.place.line, gap.kind, gap.subject)).collect();
        assert_eq!(listed, [(2, Kind::Ignored, "Tuning"), (5, Kind::Differs, "Protocols")]);
    }
}
