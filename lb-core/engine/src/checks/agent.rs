//! Parses agent check responses (manual 5.2 "agent-check").

use lb_proxy::model::server::numbers::parse_weight;

/// A parsed agent response line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AgentReply<'a> {
    /// The state word in the agent's response (`up`, `down`, `stopped` or `fail`), and whether it marks the
    /// server as up.
    pub(super) health: Option<(&'a str, bool)>,
    /// Administrative state requested by the agent: `ready`, `drain` or `maint`.
    pub(super) admin: Option<Administrative>,
    /// A percentage such as `75%`, or the value after `weight:`.
    pub(super) weight: Option<&'a str>,
    /// The value after `maxconn:`.
    pub(super) maxconn: Option<&'a str>,
    /// The first unrecognised word.
    pub(super) unknown: Option<&'a str>,
    /// The comment that follows `#` in the agent's response.
    pub(super) comment: &'a str,
}

/// Administrative state requested by an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Administrative {
    Ready,
    Drain,
    Maint,
}

/// Parses an agent's response line. The last word of each kind takes precedence.
pub(super) fn parse(line: &str) -> AgentReply<'_> {
    let mut reply = AgentReply::default();
    let mut rest = line;
    loop {
        rest = rest.trim_start_matches([' ', '\t', ',']);
        if rest.is_empty() {
            return reply;
        }
        if let Some(comment) = rest.strip_prefix('#') {
            reply.comment = comment.trim_start_matches([' ', '\t']);
            return reply;
        }
        let (word, after) = rest.split_at(rest.find([' ', '\t', ',']).unwrap_or(rest.len()));
        rest = after;
        match word.to_ascii_lowercase().as_str() {
            "up" => reply.health = Some((word, true)),
            "down" | "stopped" | "fail" => reply.health = Some((word, false)),
            "ready" => reply.admin = Some(Administrative::Ready),
            "drain" => reply.admin = Some(Administrative::Drain),
            "maint" => reply.admin = Some(Administrative::Maint),
            lower if lower.starts_with("maxconn:") => reply.maxconn = word.get(8..),
            lower if lower.starts_with("weight:") => reply.weight = word.get(7..),
            lower if lower.starts_with(|c: char| c.is_ascii_digit()) && lower.contains('%') => {
                reply.weight = Some(word);
            }
            _ => {
                reply.unknown.get_or_insert(word);
            }
        }
    }
}

/// Parses a weight, or a percentage of the configured weight `initial`.
pub(super) fn weight(word: &str, initial: u32, dynamic: bool) -> Result<u32, &'static str> {
    let weight = parse_weight(word, initial)?;
    if !dynamic && weight != 0 && weight != initial {
        return Err("Backend is using a static LB algorithm and only accepts weights '0%' and '100%'.");
    }
    Ok(weight)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn words_in_any_order() {
        let reply = parse("drain, 50%\tmaxconn:30 Up foo bar # going away");
        assert_eq!(reply.health, Some(("Up", true)));
        assert_eq!(reply.admin, Some(Administrative::Drain));
        assert_eq!((reply.weight, reply.maxconn), (Some("50%"), Some("30")));
        assert_eq!((reply.unknown, reply.comment), (Some("foo"), "going away"));
        assert_eq!(parse("up down").health, Some(("down", false)));
        assert_eq!(parse(""), AgentReply::default());
    }

    #[test]
    fn weights() {
        assert_eq!(weight("50%", 10, true), Ok(5));
        assert_eq!(weight("0%", 10, false), Ok(0));
        assert!(weight("50%", 10, false).is_err() && weight("50%x", 10, true).is_err());
        assert_eq!(
            (weight("300%", 100, true), weight("999999999999999999999%", 10, true)),
            (Ok(256), Ok(256))
        );
    }

    proptest! {
        #[test]
        fn parser_never_panics(line in "\\PC*", number in "[0-9%x]*") {
            parse(&line);
            let _ = weight(&number, 100, true);
        }
    }
}
