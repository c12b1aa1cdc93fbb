//! The `dns-update-*`, `dns-hook` and `dns-check-servers` keywords.
//!
//! The compiler reads neither the key nor the hook, so that they never count as files of the configuration, which
//! a push carries and the HTTP API serves.

use super::key::Key;
use super::transport::Server;
use super::update::Primary;
use super::{Method, Provider};
use haproxy_cfg_parser::file::read_up_to;
use haproxy_cfg_parser::model::{Acme, Config};
use haproxy_cfg_parser::raw;
use lb_proxy::base::privileged::Operation;
use lb_proxy::compile::rebase;
use std::os::unix::fs::MetadataExt;

const KEY: &str = "dns-update-key";
const HOOK: &str = "dns-hook";
const MAX_KEY_FILE: u64 = 64 << 10;

fn setting<'a>(acme: &'a Acme, keyword: &str) -> Option<&'a str> {
    acme.texts.iter().rfind(|(name, _)| *name == keyword).map(|(_, value)| value.as_str())
}

/// Returns the path that `keyword` names. It has a slash, so that no program is searched in `PATH`.
fn path(config: &Config, acme: &Acme, keyword: &str) -> Option<String> {
    let path = rebase(config, &acme.place, setting(acme, keyword)?);
    Some(if path.contains('/') { path } else { format!("./{path}") })
}

impl Provider {
    /// Compiles a section's settings, and adds their mistakes to `errors`.
    pub(crate) fn new(config: &Config, acme: &Acme, errors: &mut Vec<String>) -> Option<Self> {
        let mut parse = |keyword: &str, text: &str| {
            let server = Server::parse(text);
            if server.is_none() {
                errors.push(format!("'{keyword}' expects HOST or HOST:PORT, not '{text}'"));
            }
            server
        };
        let server = setting(acme, "dns-update-server").map(|text| parse("dns-update-server", text));
        let listed = setting(acme, "dns-check-servers").into_iter().flat_map(|list| list.split(','));
        let check_servers: Vec<Server> = listed.filter_map(|text| parse("dns-check-servers", text)).collect();

        let method = match (server, path(config, acme, KEY), path(config, acme, HOOK)) {
            (None, None, None) if check_servers.is_empty() => return None,
            (None, None, None) => Err("'dns-check-servers' requires 'dns-update-server' or 'dns-hook'"),
            (Some(server), Some(key), None) => {
                Ok(server.map(|server| Method::Update(Box::new(Primary::new(server, key)))))
            }
            (None, None, Some(hook)) => Ok(Some(Method::Hook(hook))),
            (_, _, Some(_)) => {
                Err("'dns-hook' cannot be combined with 'dns-update-server' or 'dns-update-key'")
            }
            (_, _, None) => Err("'dns-update-server' and 'dns-update-key' require each other"),
        };

        if acme.challenge != Some("dns-01") {
            errors.push("'dns-update-server' and 'dns-hook' require 'challenge dns-01'".into());
        }
        for keyword in ["acme-vars", "provider-name"].into_iter().filter(|word| setting(acme, word).is_some())
        {
            errors.push(format!("'{keyword}' cannot be combined with 'dns-update-server' or 'dns-hook'"));
        }

        match method {
            Ok(method) => Some(Self { method: method?, check_servers }),
            Err(error) => {
                errors.push(error.to_owned());
                None
            }
        }
    }

    /// Returns the operation that the monitor must permit.
    pub(crate) fn grant(&self) -> (Operation, String) {
        match &self.method {
            Method::Update(primary) => (Operation::Read, primary.key_path.clone()),
            Method::Hook(path) => (Operation::Run, path.clone()),
        }
    }
}

/// Returns the paths of all TSIG keys and hooks, which must not leave this node.
pub fn private_files(config: &Config) -> Vec<String> {
    config.acmes.iter().flat_map(|acme| [KEY, HOOK].map(|word| path(config, acme, word))).flatten().collect()
}

/// Returns a message for each unusable TSIG key or hook. The caller must not have dropped its privileges.
pub fn check_files(config: &Config) -> Vec<String> {
    let check = |acme: &Acme, keyword: &str| {
        let path = path(config, acme, keyword)?;
        let reason = check_file(keyword, &path).err()?;
        Some(format!(
            "[{}] : acme: section '{}' : '{keyword}' : cannot use '{path}' : {reason}.",
            acme.place, acme.name
        ))
    };
    config.acmes.iter().flat_map(|acme| [check(acme, KEY), check(acme, HOOK)]).flatten().collect()
}

fn check_file(keyword: &str, path: &str) -> std::io::Result<()> {
    let path = raw::path(path);
    let file = std::fs::metadata(&path)?;
    let result = match keyword {
        _ if !file.is_file() => Err("not a regular file"),
        KEY => return Key::from_file(&read_up_to(std::fs::File::open(path)?, MAX_KEY_FILE)?).map(drop),
        _ if file.mode() & 0o111 == 0 => Err("the file is not executable"),
        _ if file.mode() & 0o002 != 0 => Err("every user may change this program"),
        _ => Ok(()),
    };
    result.map_err(std::io::Error::other)
}
