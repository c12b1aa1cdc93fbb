//! Passive health checking: traffic errors that count as failed checks (manual 5.2 "observe").

use super::health::Health;
use haproxy_cfg_parser::model::Observe;

/// Outcome of a connection or request to a server, observed in live traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    Connected,
    NotConnected,
    GoodResponse,
    BadStatus,
    BadHeaders,
    ReadTimeout,
    BrokenPipe,
}

impl Event {
    /// Returns the event's description for log messages.
    pub(crate) fn text(self) -> &'static str {
        match self {
            Self::Connected => "L4 successful connection",
            Self::NotConnected => "L4 unsuccessful connection",
            Self::GoodResponse => "Correct http response",
            Self::BadStatus => "Wrong http response",
            Self::BadHeaders => "Invalid http response (headers)",
            Self::ReadTimeout => "Read timeout (http)",
            Self::BrokenPipe => "Close from server (http)",
        }
    }

    /// Returns whether the event is an error at `layer`, or `None` if that layer ignores it.
    pub(crate) fn is_error(self, layer: Observe) -> Option<bool> {
        match (self, layer) {
            (Self::NotConnected, _) => Some(true),
            (Self::Connected, Observe::Layer4) | (Self::GoodResponse, Observe::Layer7) => Some(false),
            (Self::Connected, Observe::Layer7) | (_, Observe::Layer4) => None,
            _ => Some(true),
        }
    }
}

/// Action taken after too many consecutive errors (manual 5.2 "on-error").
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Reaction {
    /// Runs the next check sooner (`fastinter`).
    CheckSoon,
    /// Counts as one failed check (`fail-check`).
    #[default]
    FailCheck,
    /// Lets the next failed check mark the server down (`sudden-death`).
    SuddenDeath,
    /// Marks the server down immediately (`mark-down`).
    MarkDown,
}

impl Reaction {
    /// Prepares this `on-error` action, which the caller completes by simulating one failed check. For
    /// example, `mark-down` lowers the rise/fall counter so that this failure marks the server down. Returns
    /// `false` if the caller should not simulate a failure.
    pub(crate) fn prepare(self, health: &mut Health) -> bool {
        match self {
            Self::CheckSoon => return false,
            Self::FailCheck => {}
            Self::SuddenDeath if health.value() > health.rise() => health.set(health.rise() + 1),
            Self::SuddenDeath => {}
            Self::MarkDown => health.set(health.rise()),
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layers_see_their_own_errors() {
        let seen = |event: Event| (event.is_error(Observe::Layer4), event.is_error(Observe::Layer7));
        assert_eq!(seen(Event::Connected), (Some(false), None));
        assert_eq!(seen(Event::NotConnected), (Some(true), Some(true)));
        assert_eq!(seen(Event::GoodResponse), (None, Some(false)));
        assert_eq!(seen(Event::BadStatus), (None, Some(true)));
        assert_eq!(seen(Event::ReadTimeout), (None, Some(true)));
    }

    #[test]
    fn reactions_prepare_the_counter() {
        let after = |reaction: Reaction| {
            let mut health = Health::new(2, 5);
            health.set(6);
            let fails = reaction.prepare(&mut health);
            if fails {
                health.fail();
            }
            (fails, health.value())
        };
        assert_eq!(after(Reaction::CheckSoon), (false, 6));
        assert_eq!(after(Reaction::FailCheck), (true, 5));
        assert_eq!(after(Reaction::SuddenDeath), (true, 2), "the next failure marks the server down");
        assert_eq!(after(Reaction::MarkDown), (true, 0));
    }
}
