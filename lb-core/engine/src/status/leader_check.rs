//! Recognises the HTTP checks that only the leader of a service passes.
//!
//! The standbys of such a service fail the check by design, which `lb status` must not report. Their responses look like
//! those of a broken web server, so this module looks for words such as `/primary` in the check's configuration.

use haproxy_cfg_parser::model::{CheckAction, CheckKind, CheckPattern, CheckRequest, CheckText, Checks};

/// Words in a check's URI or expected body that name the role, as in Patroni, Hadoop, HBase and Presto.
const ROLE_WORDS: [&str; 9] = [
    "leader",
    "isleader",
    "primary",
    "master",
    "standby",
    "coordinator",
    "hastate",
    "namenodestatus",
    "isactivemaster",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaderCheck {
    /// The health endpoint of Vault and OpenBao, where 503 means that the server is sealed.
    Vault,
    Other,
}

impl LeaderCheck {
    pub(super) fn recognise(checks: &Checks) -> Option<Self> {
        let CheckKind::Http(request) = &checks.kind else { return None };
        let mut texts = Vec::from_iter(request.as_deref().and_then(uri));
        for step in &checks.http {
            match &step.action {
                CheckAction::Request(request) => texts.extend(uri(request)),
                CheckAction::Expect(expect) => {
                    if let CheckPattern::Text(text) | CheckPattern::Regex(text) = &expect.pattern {
                        texts.push(text.display());
                    }
                }
                _ => {}
            }
        }

        let text = texts.join(" ").to_ascii_lowercase();
        if text.contains("/v1/sys/health") {
            return Some(Self::Vault);
        }
        let mut words = text.split(|c: char| !c.is_ascii_alphabetic());
        words.any(|word| ROLE_WORDS.contains(&word)).then_some(Self::Other)
    }

    /// Returns whether a healthy standby can fail the check with the HTTP status `code`.
    pub(super) fn is_standby_status(self, code: i32) -> bool {
        match self {
            Self::Vault => matches!(code, 200 | 429 | 472 | 473),
            Self::Other => matches!(code, 200..400 | 404 | 429 | 503),
        }
    }
}

fn uri(request: &CheckRequest) -> Option<&str> {
    match request.uri.as_ref()? {
        CheckText::Plain(text) => Some(text.display()),
        CheckText::Format(_) => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_a_check_for_a_role_has_standbys() {
        for (line, code, expected) in [
            ("send uri /v1/sys/health", 429, true),
            ("send uri /v1/sys/health", 503, false),
            ("send uri /primary", 503, true),
            ("send uri /primary", 500, false),
            ("expect rstring haState.*ACTIVE", 200, true),
            ("send uri /health", 503, false),
            ("send uri /leaderboard", 503, false),
        ] {
            let text = format!("backend b\n option httpchk\n http-check {line}\n");
            let plan = lb_proxy::testing::plan(&text, None).unwrap();
            let check = LeaderCheck::recognise(&plan.config.proxies.last().unwrap().checks);
            assert_eq!(check.is_some_and(|check| check.is_standby_status(code)), expected, "{line}");
        }
    }
}
