//! Compiles `acme` sections and the `crt-store` certificates that reference them.

use crate::dns::{Provider, ledger};
use crate::{Binding, Certificate, ChallengeType, Section};
use haproxy_cfg_parser::model::{Acme, Config, Place};
use haproxy_cfg_parser::raw::{self, list};
use haproxy_cfg_parser::setting;
use haproxy_cfg_parser::{Rebased, Severity, World};
use lb_proxy::compile::{Context, http_connector, rebase};
use lb_proxy::model::module::Setup;
use lb_tls::{KeyType, Store, hosts};
use std::sync::Arc;

/// Later revisions of draft-ietf-acme-dns-persist rename `issuer-domain-names`, and hash the record's `accounturi`.
const OUTDATED_DRAFT: &str = "'challenge dns-persist-01' follows an outdated draft, and fails with a CA that requires a \
     hashed 'accounturi'; with such a CA, use 'challenge dns-01'.";

/// Compiles all `acme` sections. On a reload, certificates already obtained from a CA are kept.
pub(super) fn sections(
    config: &Config,
    store: &Arc<Store>,
    options: &Setup<'_>,
    context: &mut Context<'_>,
) -> Vec<Arc<Section>> {
    let loads = || {
        config
            .crt_stores
            .iter()
            .flat_map(|crt_store| crt_store.loads.iter().map(move |load| (crt_store, load)))
    };
    let option = |load: &haproxy_cfg_parser::model::CrtLoad, keyword: &str| {
        load.options.iter().find(|(name, _)| *name == keyword).map(|(_, value)| value.clone())
    };
    for (_, load) in loads() {
        if let Some(name) = option(load, "acme")
            && !config.acmes.iter().any(|acme| acme.name == name)
        {
            context.error(&load.place, format!("'load' : there is no section 'acme {name}'."));
        }
    }

    let mut found = Vec::new();
    for acme in &config.acmes {
        let of_section = loads().filter(|(_, load)| option(load, "acme").as_ref() == Some(&acme.name));
        let mut certificates = Vec::new();
        for (crt_store, load) in of_section {
            let name = store.name_of(crt_store, load);
            let names = option(load, "domains").unwrap_or_default();
            let ips = option(load, "ips").unwrap_or_default();
            let domains = parse_identifiers(&names, &ips, &load.place, context);
            if let Some(reason) = challenge_mismatch(acme, &domains) {
                context.advise(&load.place, format!("'load' : {reason}."));
            }

            let (written_path, key_path) = store.paths_of(crt_store, load);
            let is_shared = |path: &String| {
                loads().filter(|(other, line)| store.paths_of(other, line).1.as_ref() == Some(path)).count()
                    > 1
            };
            let key_path =
                key_path.filter(|path| !is_shared(path)).map(|path| rebase(config, &load.place, &path));
            let exists =
                Rebased::new(options.world, config, &load.place).read(&raw::path(&written_path)).is_ok();
            let on_disk =
                if exists { store.certificate(&name).map(|pair| pair.certificate.clone()) } else { None };
            if let Some(previous) = options.previous {
                // On a reload, keep the certificate in memory only if its file is missing or unchanged. A
                // file that was replaced externally takes precedence.
                let sections = crate::sections(previous);
                let mut old = sections.iter().flat_map(|section| &section.certificates);
                if !exists || old.any(|old| old.name == name && *old.on_disk.lock() == on_disk) {
                    store.inherit(&previous.store, &name);
                }
            }

            let path = rebase(config, &load.place, &written_path);
            certificates.push(Certificate {
                name,
                domains,
                written_path,
                path,
                key_path,
                on_disk: on_disk.into(),
            });
        }

        match compile_section(acme, certificates, store, options, context) {
            Ok(section) => found.push(Arc::new(section)),
            Err(reason) => context.error(&acme.place, format!("acme: section '{}' : {reason}.", acme.name)),
        }
    }
    found
}

/// Merges the `domains` and `ips` lists of a `load` line, without duplicates.
fn parse_identifiers(domains: &str, ips: &str, place: &Place, context: &mut Context<'_>) -> Vec<String> {
    let mut identifiers = hosts(&domains.to_ascii_lowercase());
    for text in hosts(ips) {
        match text.parse::<std::net::IpAddr>() {
            Ok(ip) => identifiers.push(ip.to_string()),
            Err(_) => context.error(place, format!("'load' : 'ips' : invalid address '{text}'.")),
        }
    }

    let mut seen = std::collections::HashSet::new();
    identifiers.retain(|identifier| seen.insert(identifier.clone()));
    if identifiers.is_empty() {
        context.error(place, "'load' : 'acme' requires a 'domains' list or an 'ips' list.");
    }
    identifiers
}

/// Returns why the section's challenge cannot validate `domains`, if there is a reason.
fn challenge_mismatch(acme: &Acme, domains: &[String]) -> Option<String> {
    let name = &acme.name;
    if acme.challenge.is_some_and(|challenge| challenge != "http-01") {
        let ip = domains.iter().find(|domain| domain.parse::<std::net::IpAddr>().is_ok())?;
        return Some(format!("the address {ip} needs 'challenge http-01' in 'acme {name}'"));
    }
    if let Some(wildcard) = domains.iter().find(|domain| domain.starts_with("*.")) {
        return Some(format!("the wildcard '{wildcard}' needs 'challenge dns-01' in 'acme {name}'"));
    }
    let lacks_map = acme.texts.iter().all(|(keyword, _)| *keyword != "map");
    lacks_map.then(|| format!("'acme {name}' needs a 'map' for the responses to http-01 challenges"))
}

fn compile_section(
    acme: &Acme,
    certificates: Vec<Certificate>,
    store: &Arc<Store>,
    options: &Setup<'_>,
    context: &mut Context<'_>,
) -> Result<Section, String> {
    let directory = acme.directory.clone().unwrap_or_default();
    let provider = provider(acme, &certificates, context);
    let challenge_type = match acme.challenge {
        None | Some("http-01") => ChallengeType::Http {
            map: acme.texts.iter().rfind(|(name, _)| *name == "map").map(|(_, map)| map.clone()),
        },
        Some("dns-01") => {
            let settings = ["provider-name", "acme-vars"].into_iter().filter_map(|word| {
                acme.texts.iter().rfind(|(name, _)| *name == word).map(|(_, value)| (word, value.clone()))
            });
            ChallengeType::Dns { provider_settings: settings.collect() }
        }
        Some("dns-persist-01") => {
            context.found(Severity::Notice, &acme.place, OUTDATED_DRAFT);
            ChallengeType::PersistentDns
        }
        Some(other) => return Err(format!("unknown challenge '{other}'")),
    };

    let connector = directory.starts_with("https:").then(|| http_connector(&acme.place, None, None, context));
    let (account_path, account_key) = account(acme, &certificates, store, options, context.config);
    let previous = options
        .previous
        .and_then(|plan| crate::sections(plan).iter().find(|known| known.name == acme.name).cloned());
    let is_rsa = acme.keytype.is_some_and(|kind| kind.eq_ignore_ascii_case("rsa"));
    Ok(Section {
        name: acme.name.clone(),
        directory,
        contact: acme.contact.clone(),
        account_path,
        account_key,
        binding: binding(acme, options, context)?,
        key_type: if is_rsa {
            KeyType::Rsa(acme.bits.unwrap_or(2048))
        } else {
            KeyType::Curve(acme.curves.clone().unwrap_or_else(|| "P-384".into()))
        },
        reuses_key: acme.reuse_key == Some(true),
        profile: acme.texts.iter().rfind(|(name, _)| *name == "profile").map(|(_, profile)| profile.clone()),
        readiness: crate::readiness::Readiness::new(acme, provider.is_some())?,
        is_scheduled: context.config.global.get(setting::ACME_SCHEDULER) != Some(false),
        challenge_type,
        provider,
        connector: connector.transpose()?,
        certificates,
        store: Arc::clone(store),
        state: previous.map(|known| Arc::clone(&known.state)).unwrap_or_default(),
    })
}

/// Compiles the settings with which lb creates `dns-01` records, and reports all their errors.
fn provider(acme: &Acme, certificates: &[Certificate], context: &mut Context<'_>) -> Option<Arc<Provider>> {
    let mut errors = Vec::new();
    let provider = Provider::new(context.config, acme, &mut errors);
    if provider.is_some() {
        let domains = certificates.iter().flat_map(|certificate| &certificate.domains);
        let addresses = domains.filter(|domain| domain.parse::<std::net::IpAddr>().is_ok());
        errors.extend(addresses.map(|ip| format!("'challenge dns-01' cannot validate the address {ip}")));
        if context.config.cluster.is_some() {
            // Declare the initially empty list in which the nodes share their challenge records.
            let list =
                context.references.file(&ledger::list_name(&acme.name), &acme.place, || Ok(Vec::new()));
            errors.extend(list.err());
        }
    }
    for reason in errors {
        context.error(&acme.place, format!("acme: section '{}' : {reason}.", acme.name));
    }
    provider.map(Arc::new)
}

/// Returns the path of the ACME account key, and the file's content if it exists. A relative path is first
/// tried under `crt-base`, then unchanged.
///
/// If neither `account-key` nor `crt-base` is set, a new key is stored next to the first certificate. The
/// working directory is not used, because a service usually cannot write to it.
fn account(
    acme: &Acme,
    certificates: &[Certificate],
    store: &Store,
    options: &Setup<'_>,
    config: &Config,
) -> (String, Option<Vec<u8>>) {
    let name = acme.account_key.clone().unwrap_or_else(|| format!("{}.account.key", acme.name));
    let below_base = store.defaults.certificate_path(&name);
    let locate = |place: &Place, path: &str| {
        (rebase(config, place, path), Rebased::new(options.world, config, place).read(&raw::path(path)).ok())
    };

    let mut loads = config.crt_stores.iter().flat_map(|known| &known.loads);
    // Version 0.3 stored the key under the `default-path` of the first `load` line.
    let places = std::iter::once(&acme.place).chain(loads.clone().next().map(|load| &load.place));
    let existing = places
        .flat_map(|place| [locate(place, &below_base), locate(place, &name)])
        .find(|(_, key)| key.is_some());

    let load = loads.find(|load| load.options.contains(&("acme", acme.name.clone())));
    existing.unwrap_or_else(|| match certificates.first().zip(load) {
        Some((first, load)) if acme.account_key.is_none() && below_base == name => locate(
            &load.place,
            &raw::os_text(raw::path(&first.written_path).with_file_name(raw::path(&name))),
        ),
        _ => locate(&acme.place, &below_base),
    })
}

/// Reads the External Account Binding credentials. Returns `None` unless both the key ID and the
/// MAC key are non-empty.
fn binding(acme: &Acme, options: &Setup<'_>, context: &mut Context<'_>) -> Result<Option<Binding>, String> {
    let world = Rebased::new(options.world, context.config, &acme.place);
    let read = |word: &str| match acme.texts.iter().rfind(|(name, _)| *name == word) {
        Some((_, path)) => match list::read(&world, &raw::path(path)) {
            Ok(text) => Ok(text.trim_ascii().lines().next().unwrap_or_default().trim_ascii().to_owned()),
            Err(error) => Err(format!("'{word}' : cannot read '{path}' : {error}")),
        },
        None => Ok(String::new()),
    };
    let id = read("eab-key-id")?;
    let key = read("eab-mac-key")?;

    if id.is_empty() != key.is_empty() {
        let text =
            "external account binding is disabled because it requires both 'eab-key-id' and 'eab-mac-key'";
        context.warning(&acme.place, format!("acme: section '{}' : {text}.", acme.name));
    }
    if id.is_empty() || key.is_empty() {
        return Ok(None);
    }
    Binding::new(id.as_bytes(), key.as_bytes(), acme.eab_mac_alg.unwrap_or("HS256")).map(Some)
}
