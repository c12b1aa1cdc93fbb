//! The `guid` and `guid-prefix` keywords. They give proxies, listeners and servers identifiers that survive
//! renaming (manual 4.2, 5.1 and 5.2, since HAProxy 3.0).

use super::Plan;
use crate::model::proxy::Backend;
use crate::model::server::Server;
use haproxy_cfg_parser::model::{Address, Bind, Config, Place, Proxy, ServerLine};
use haproxy_cfg_parser::{Diagnostic, Severity, setting};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::OnceLock;

/// Maximum length of a GUID in bytes.
const MAX_GUID_LEN: usize = 127;

/// Returns a proxy's GUID, if it has one.
pub fn of_proxy(proxy: &Proxy) -> Option<&str> {
    proxy.get(setting::PROXY_GUID)
}

/// Assigns a GUID to a proxy created at runtime.
pub(crate) fn set(proxy: &mut Proxy, guid: &str) {
    proxy.push(setting::PROXY_GUID, vec![guid.into()]);
}

/// Returns a server's GUID, if it has one.
pub fn of_server(line: &ServerLine) -> Option<&str> {
    line.get(setting::GUID)
}

/// Returns the GUIDs of a `bind` line's listeners: the `guid-prefix` followed by a zero-based
/// index.
pub(crate) fn of_listeners(bind: &Bind) -> Vec<String> {
    let Some(prefix) = bind.options.get(setting::GUID_PREFIX) else { return Vec::new() };
    let count: usize = bind.addresses.iter().map(|(address, _)| listener_count(address)).sum();
    (0..count).map(|number| format!("{prefix}-{number}")).collect()
}

/// Returns the number of listeners that an address expands to.
fn listener_count(address: &Address) -> usize {
    match address {
        Address::Inet { ports: (low, high), .. } => usize::from(high.saturating_sub(*low)) + 1,
        _ => 1,
    }
}

/// Returns an error message if `guid` is too long or contains an invalid character.
pub fn validation_error(guid: &str) -> Option<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-.:".contains(c);
    if guid.len() > MAX_GUID_LEN {
        return Some("UID too big".into());
    }
    guid.chars().find(|c| !is_allowed(*c)).map(|c| format!("invalid character '{c}'"))
}

/// A GUID declared in the configuration, with its owner and location.
struct GuidDeclaration<'a> {
    guid: String,
    owner: String,
    place: &'a Place,
    keyword: String,
}

/// Returns all GUIDs declared in the configuration, in order.
fn declarations(config: &Config) -> impl Iterator<Item = GuidDeclaration<'_>> {
    config.proxies.iter().flat_map(proxy_declarations)
}

/// Returns the GUIDs of a proxy, its listeners and its servers.
fn proxy_declarations(proxy: &Proxy) -> Vec<GuidDeclaration<'_>> {
    let mut declarations = Vec::new();
    if let Some(guid) = of_proxy(proxy) {
        declarations.push(GuidDeclaration {
            guid: guid.to_owned(),
            owner: format!("{} {}", proxy.kind.name(), proxy.name),
            place: proxy.place_of(setting::PROXY_GUID).unwrap_or(&proxy.place),
            keyword: "'guid'".into(),
        });
    }

    for bind in &proxy.binds {
        for guid in of_listeners(bind) {
            declarations.push(GuidDeclaration {
                guid,
                owner: format!("listener {} ({}:{})", proxy.name, bind.place.file, bind.place.line),
                place: &bind.place,
                keyword: "'bind' : 'guid-prefix'".into(),
            });
        }
    }

    for line in &proxy.servers {
        let Some(guid) = of_server(line) else { continue };
        // Only the first server of a template gets the GUID.
        let Some(name) = line.names().into_iter().next() else { continue };
        declarations.push(GuidDeclaration {
            guid: guid.to_owned(),
            owner: format!("server {}/{name}", proxy.name),
            place: &line.place,
            keyword: format!("'server {}/{name}' : 'guid'", proxy.name),
        });
    }
    declarations
}

/// Reports invalid and duplicate GUIDs.
pub(crate) fn check(config: &Config) -> Vec<Diagnostic> {
    let mut owners: HashMap<String, String> = HashMap::new();
    let mut diagnostics = Vec::new();
    for GuidDeclaration { guid, owner, place, keyword } in declarations(config) {
        let reason = if let Some(reason) = validation_error(&guid) {
            reason
        } else if let Some(first_owner) = owners.get(&guid) {
            format!("duplicate entry with {first_owner}")
        } else {
            owners.insert(guid, owner);
            continue;
        };

        diagnostics.push(Diagnostic::new(
            Severity::Alert,
            Some(place.clone()),
            format!("config : parsing [{place}] : {keyword}: {reason}"),
        ));
    }
    diagnostics
}

/// Checks that `guid` can be assigned to a server or backend added at runtime.
///
/// # Errors
/// Fails if the GUID is invalid or already in use.
pub(crate) fn check_unused(plan: &Plan, guid: &str) -> Result<(), String> {
    if let Some(reason) = validation_error(guid) {
        return Err(format!("'guid': {reason}"));
    }
    match find_owner(plan, guid) {
        Some(owner) => Err(format!("'guid': duplicate entry with {owner}")),
        None => Ok(()),
    }
}

/// Descriptions of the objects that have each GUID.
#[derive(Debug, Default)]
pub(super) struct Owners {
    /// The objects in the configuration, indexed on first use.
    configured: OnceLock<HashMap<String, String>>,
    /// The objects added at runtime. The servers that a `discover` line adds together can share a GUID.
    added: Mutex<HashMap<String, Vec<String>>>,
}

/// The GUID of a server or backend that is added at runtime.
pub(crate) struct Claim {
    guid: String,
    owner: String,
}

impl Claim {
    pub(crate) fn of_server(server: &Server) -> Option<Self> {
        let guid = of_server(&server.config)?.to_owned();
        Some(Self { guid, owner: format!("server {}/{}", server.backend, server.name) })
    }

    pub(crate) fn of_backend(backend: &Backend) -> Option<Self> {
        let guid = of_proxy(backend.section.as_deref()?)?.to_owned();
        Some(Self { guid, owner: format!("backend {}", backend.name) })
    }

    /// Marks the GUID as used in `plan`.
    pub(crate) fn register(self, plan: &Plan) {
        plan.directory.guids.added.lock().entry(self.guid).or_default().push(self.owner);
    }

    /// Frees the GUID once its owner is deleted.
    pub(crate) fn release(self, plan: &Plan) {
        let mut added = plan.directory.guids.added.lock();
        let Some(owners) = added.get_mut(&self.guid) else { return };
        owners.retain(|owner| *owner != self.owner);
        if owners.is_empty() {
            added.remove(&self.guid);
        }
    }
}

/// Describes the object that has `guid`, whether it was configured or added at runtime.
fn find_owner(plan: &Plan, guid: &str) -> Option<String> {
    let Owners { configured, added } = &plan.directory.guids;
    if let Some(owners) = added.lock().get(guid) {
        return owners.first().cloned();
    }
    let index =
        || declarations(&plan.config).map(|declaration| (declaration.guid, declaration.owner)).collect();
    configured.get_or_init(index).get(guid).cloned()
}

#[cfg(test)]
mod tests {
    use crate::testing;

    fn errors(text: &str) -> Vec<String> {
        let head = "defaults
            timeout client 2s
            timeout server 2s
            timeout connect 2s\n";
        let found = testing::plan(&format!("{head}{text}"), None).err().unwrap_or_default();
        found.into_iter().map(|finding| finding.message).collect()
    }

    #[test]
    fn guids_must_be_valid_and_unique() {
        let good = "\
            frontend f
                guid a
                bind 127.0.0.1:1-3 guid-prefix b
            backend b
                guid c
                server-template s 3 127.0.0.1:4 guid d\n";
        assert_eq!(errors(good), <[&str; 0]>::default());
        assert_eq!(
            errors(
                "listen f
                    guid a
                    bind 127.0.0.1:1,127.0.0.1:2 guid-prefix b
                    server s 127.0.0.1:4 guid b-1
                backend b
                    guid a\n"
            ),
            [
                "config : parsing [test.cfg:8] : 'server f/s' : 'guid': duplicate entry with listener f (test.cfg:7)",
                "config : parsing [test.cfg:10] : 'guid': duplicate entry with listen f"
            ]
        );
        assert_eq!(
            errors(&format!("backend b\n guid a,b\n server s 127.0.0.1:4 guid {}\n", "x".repeat(128))),
            [
                "config : parsing [test.cfg:6] : 'guid': invalid character ','",
                "config : parsing [test.cfg:7] : 'server b/s' : 'guid': UID too big"
            ]
        );
    }
}
