//! The `httpclient.*` settings, and TLS configurations for lb's own requests.

use super::tls::build_connector;
use crate::model::plan::Context;
use crate::model::plan::http_client::Settings;
use crate::model::resolve::names::NameSources;
use crate::model::resolve::{Families, Lookup, Resolvers};
use haproxy_cfg_parser::model::{Place, ServerLine};
use haproxy_cfg_parser::setting;
use lb_tls::{Connector, HttpUse, SniSources};
use std::path::Path;
use std::sync::Arc;

/// Compiles the `httpclient.*` settings. The default CA certificates take milliseconds to load, so they are
/// only loaded if `needs_tls` is set.
pub(super) fn settings(resolvers: &[Arc<Resolvers>], needs_tls: bool, context: &mut Context<'_>) -> Settings {
    let global = &context.config.global;
    let config = &global.http_client;
    let place = global.place.clone().unwrap_or_default();

    let read =
        |path: &str| String::from_utf8_lossy(&context.file(Path::new(path)).unwrap_or_default()).into_owned();
    let mut names = NameSources::new(&read("/etc/hosts"), &read("/etc/resolv.conf"));
    if !config.resolvers_disabled {
        let id = config.resolvers_id.as_deref().unwrap_or("default");
        names.resolvers = resolvers.iter().find(|section| section.config.name == id).cloned();
        if names.resolvers.is_none() && id != "default" {
            context.error(&place, format!("'httpclient.resolvers.id' : can't find resolvers '{id}'."));
        }
        names.falls_back_to_libc = id == "default" && global.chroot.is_none();
    }
    names.families = Families::from_global(global);
    if config.prefers_ipv6 {
        names.prefer = Lookup::Ipv6First;
    }

    let is_explicit = config.ca_file.is_some();
    let reported = context.diagnostics.len();
    let mut tls = None;
    if needs_tls || is_explicit {
        match connector(&place, None, None, context) {
            Ok(connector) => tls = Some(connector),
            Err(reason) if is_explicit => {
                context.error(&place, format!("'httpclient.ssl.ca-file' : {reason}"))
            }
            // A system without the default CA certificates can still use plain HTTP.
            Err(_) => context.diagnostics.truncate(reported),
        }
    }

    let defaults = Settings::default();
    Settings {
        names,
        connect_timeout: config.connect_timeout.unwrap_or(defaults.connect_timeout),
        retries: config.retries.unwrap_or(defaults.retries),
        connector: tls,
    }
}

/// Compiles a TLS configuration. `ca_file` and `verify` override the `httpclient.ssl.*` settings;
/// naming a CA file implies verification.
///
/// # Errors
/// Fails if the CA certificates cannot be loaded.
pub fn connector(
    place: &Place,
    ca_file: Option<&str>,
    verify: Option<bool>,
    context: &mut Context<'_>,
) -> Result<Arc<Connector>, String> {
    let config = &context.config.global.http_client;
    let mut line = ServerLine::blank(place.clone());
    line.ssl = true;
    if verify.unwrap_or(ca_file.is_some() || !config.skips_verification) {
        let ca_file = ca_file.or(config.ca_file.as_deref()).unwrap_or("@system-ca");
        line.push(setting::CA_FILE, vec![ca_file.into()]);
        line.push(setting::VERIFY, vec!["required".into()]);
    } else {
        line.push(setting::VERIFY, vec!["none".into()]);
    }
    let names = SniSources { omits_ip_sni: true, ..SniSources::default() };
    build_connector(&line, names, HttpUse { in_traffic: true, in_checks: false }, context)
}
