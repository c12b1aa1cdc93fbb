//! Decides which configuration keywords lb implements, ignores or rejects. The parser accepts the whole HAProxy
//! language, and a keyword is rejected afterwards.
//!
//! The level of a section, a keyword, or a `bind` or `server` option is in its entry in the parser's tables.
//! `supports` overrides that level for the keywords that this build's modules declare, for those that its TLS library
//! lacks, and for the servers of rings, peers and resolvers.
//!
//! The parser records each keyword, action, fetch and converter that a configuration uses, with its
//! location (`model::Use`), and `supports` classifies it. The `-dK` output and `docs/compatibility.md` are
//! also generated from `supports`, so there is no separate list to maintain.

mod difference;
mod gap;
mod internal_server;
mod reason;

pub use gap::{Gap, Kind, gaps};

use crate::model::module;
use haproxy_cfg_parser::model::{Class, Config, Use, Word};
use haproxy_cfg_parser::tables::{CoreSupport, core_support, section_of};
use haproxy_cfg_parser::{Diagnostic, DiagnosticKind, Severity};
use std::collections::HashSet;

/// The level of support for a configuration keyword.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// The keyword is implemented. Also used for a keyword that has no effect without an unsupported feature,
    /// such as `key-base` without a key file.
    Full,
    /// The keyword tunes HAProxy internals or requests behaviour that lb always has. It is ignored
    /// with a notice.
    Ignored,
    /// The keyword would affect traffic but is not implemented. Holds the reason.
    Refused(&'static str),
}

/// Returns the level of support for a keyword. `section` is named as in
/// [`Row::section`](haproxy_cfg_parser::tables::Row::section).
pub fn supports(class: Class, section: &str, name: &str) -> Support {
    if matches!(class, Class::Keyword | Class::Bind | Class::Server)
        && let Some(reason) = lb_tls::unsupported_reason(name)
    {
        return Support::Refused(reason);
    }
    if class == Class::Keyword && lb_tls::IGNORED_KEYWORDS.contains(&name) {
        return Support::Ignored;
    }

    let core = core_support(class, section, name);
    let is_implemented = match class {
        Class::Section => {
            core == CoreSupport::Full
                || module::rows(|module| module.sections).any(|section| *section == name)
        }
        Class::Keyword => core == CoreSupport::Full || module::implements(section, name),
        Class::Bind => core == CoreSupport::Full || module::implements("bind", name),
        Class::Server if section == "peers" && name == "shard" => true,
        Class::Server if has_internal_servers(section) => {
            internal_server::TLS.contains(&name) || internal_server::IMPLEMENTED.contains(&name)
        }
        Class::Server => core == CoreSupport::Full || module::implements("server", name),
        Class::Action => crate::model::rule::supports(name) && !is_set_nice(name),
        // An absent fetch is one that lb accepts, but that never has a value.
        Class::Fetch if crate::builtin::fetch::absent::is_absent(name) => false,
        Class::Fetch | Class::Converter => crate::model::sample::supports(class, name),
        Class::Matcher => crate::model::acl::supports(name),
    };

    let is_ignored = match class {
        Class::Server if is_refused_on_internal_server(class, section, name) => false,
        Class::Server if has_internal_servers(section) => core != CoreSupport::Missing,
        Class::Fetch => crate::builtin::fetch::absent::is_absent(name),
        Class::Action => is_set_nice(name),
        _ => core == CoreSupport::Ignored,
    };

    if is_implemented {
        Support::Full
    } else if is_ignored {
        Support::Ignored
    } else if is_refused_on_internal_server(class, section, name) {
        Support::Refused(reason::INTERNAL_SERVER.text)
    } else {
        Support::Refused(reason::find(class, section, name).text)
    }
}

/// Returns the heading under which `lb -c` lists a rejected keyword.
fn subject(class: Class, section: &str, name: &str) -> &'static str {
    let is_internal_server = is_refused_on_internal_server(class, section, name);
    if is_internal_server {
        reason::INTERNAL_SERVER.subject
    } else {
        reason::find(class, section, name).subject
    }
}

/// Returns whether the servers of `section` receive lb's own connections instead of client traffic.
fn has_internal_servers(section: &str) -> bool {
    matches!(section, "ring" | "peers" | "resolvers")
}

/// Returns whether `name` is a `server` option that lb implements for backends, but rejects in `section`.
fn is_refused_on_internal_server(class: Class, section: &str, name: &str) -> bool {
    class == Class::Server
        && has_internal_servers(section)
        && (internal_server::REFUSED.contains(&name) || (section, name) == ("ring", "resolvers"))
}

/// Returns true for `set-nice` actions, which lb ignores because connections have no priorities.
fn is_set_nice(action: &str) -> bool {
    action.ends_with(" set-nice")
}

/// Returns the level of support for a keyword in the section where it is used.
fn support(word: &Word) -> Support {
    supports(word.class, section_of(word.section), word.name)
}

/// Returns each use of a keyword that is not fully supported.
fn unsupported_uses(config: &Config) -> impl Iterator<Item = Use> {
    let mut seen = HashSet::new();
    // A line in a `defaults` section is recorded once per proxy that inherits it. Report it only
    // once.
    let unsupported = config.uses.of(|word| support(word) != Support::Full);
    unsupported.filter(move |used| seen.insert((used.place.clone(), used.word.class, used.word.name)))
}

/// Returns a diagnostic for each use of an ignored or rejected keyword, and for each unsupported argument that the
/// parser has recorded.
pub(super) fn check(config: &Config) -> Vec<Diagnostic> {
    let keywords = unsupported_uses(config).filter_map(|used| diagnostic(&used, support(&used.word)));
    // A context is costly to create, and every `add server` runs this check.
    if config.modules.refusals.is_empty() {
        return keywords.collect();
    }

    let mut context = crate::model::plan::Context::new(config, None);
    for (place, refusal) in &config.modules.refusals {
        context.error(place, format!("{refusal}."));
    }
    keywords.chain(context.take_diagnostics()).collect()
}

fn diagnostic(used: &Use, support: Support) -> Option<Diagnostic> {
    let Use { word: Word { class, name, section }, place } = used;
    let kind = match class {
        Class::Section => "section",
        Class::Keyword => "keyword",
        Class::Bind => "'bind' option",
        Class::Server => "'server' option",
        Class::Action => "action",
        Class::Fetch => "sample fetch",
        Class::Converter => "converter",
        Class::Matcher => "ACL matcher or flag",
    };

    let (severity, text) = match support {
        Support::Full => return None,
        Support::Ignored if *class == Class::Fetch => {
            (Severity::Notice, format!("{kind} '{name}' in section '{section}' never has a value in lb."))
        }
        Support::Ignored => (
            Severity::Notice,
            format!("{kind} '{name}' in section '{section}' has no effect in lb and is ignored."),
        ),
        Support::Refused(reason) => (
            Severity::Alert,
            format!("{kind} '{name}' in section '{section}' is not supported by lb: {reason}."),
        ),
    };

    let diagnostic =
        Diagnostic::new(severity, Some(place.clone()), format!("config : parsing [{place}] : {text}"));
    if support == Support::Ignored {
        return Some(Diagnostic { kind: DiagnosticKind::IgnoredKeyword, ..diagnostic });
    }
    Some(diagnostic)
}

#[cfg(test)]
mod tests {
    use super::*;
    use haproxy_cfg_parser::tables;

    fn internal_server_options() -> Vec<&'static str> {
        [internal_server::TLS, internal_server::IMPLEMENTED, internal_server::REFUSED].concat()
    }

    #[test]
    fn supported_keywords_exist_in_the_parser() {
        for name in internal_server_options() {
            assert_eq!(core_support(Class::Server, "", name), CoreSupport::Full, "{name}");
        }
    }

    #[test]
    fn keywords_missing_from_the_tls_library_are_rejected() {
        let rows = tables::rows();
        for (name, why) in lb_tls::UNSUPPORTED_KEYWORDS {
            let mut known = rows.iter().filter(|row| row.name == *name).peekable();
            assert!(known.peek().is_some(), "{name}");
            assert!(
                known.all(|row| supports(row.class, row.section, name) == Support::Refused(why)),
                "{name}"
            );
        }
    }

    #[test]
    fn every_name_once() {
        let mut seen = HashSet::new();
        for name in internal_server_options() {
            assert!(seen.insert(name), "{name}");
        }
        let mut seen = HashSet::new();
        for row in tables::rows().into_iter().filter(|row| row.class == Class::Keyword) {
            assert!(seen.insert((row.section, row.name)), "{} {}", row.section, row.name);
        }
    }

    #[test]
    fn a_word_is_supported_in_its_own_section_only() {
        assert_eq!(supports(Class::Keyword, "global", "node"), Support::Full);
        assert!(matches!(supports(Class::Keyword, "peers", "log"), Support::Ignored));
        assert!(matches!(supports(Class::Keyword, "ring", "backing-file"), Support::Refused(_)));
    }
}
