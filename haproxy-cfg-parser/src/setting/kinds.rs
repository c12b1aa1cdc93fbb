//! The types of a setting's argument.

use crate::value::{parse_size, parse_time};
use std::marker::PhantomData;
use std::str::FromStr;
use std::time::Duration;

/// A syntax of an argument.
pub trait Kind {
    /// The parsed argument.
    type Value<'a>;

    /// Returns `None` if `text` is not valid.
    fn parse(text: &str) -> Option<Self::Value<'_>>;
}

/// No argument.
pub struct Flag;

/// `on` or `off`. Any other word, such as `auto`, has no value.
pub struct Switch;

impl Kind for Switch {
    type Value<'a> = bool;

    fn parse(text: &str) -> Option<bool> {
        match text {
            "on" => Some(true),
            "off" => Some(false),
            _ => None,
        }
    }
}

/// A word that may contain any byte. It is read with `bytes` instead of `get`.
pub struct Bytes;

/// A keyword or a name.
pub struct Text;

impl Kind for Text {
    type Value<'a> = &'a str;

    fn parse(text: &str) -> Option<&str> {
        Some(text)
    }
}

/// The name of a zone. `auto` has no value.
pub struct Zone;

impl Kind for Zone {
    type Value<'a> = &'a str;

    fn parse(text: &str) -> Option<&str> {
        let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
        (is_plain && (1..=63).contains(&text.len()) && text != "auto").then_some(text)
    }
}

/// A number from 0 to 100, with an optional `%`.
pub struct Percent;

impl Kind for Percent {
    type Value<'a> = u32;

    fn parse(text: &str) -> Option<u32> {
        text.strip_suffix('%').unwrap_or(text).parse().ok().filter(|percent| *percent <= 100)
    }
}

/// A number with an optional suffix, such as `64k`.
pub struct Size;

impl Kind for Size {
    type Value<'a> = u64;

    fn parse(text: &str) -> Option<u64> {
        parse_size(text)
    }
}

/// A time in milliseconds or with a unit. `infinite` is [`Duration::MAX`].
pub struct Time;

impl Kind for Time {
    type Value<'a> = Duration;

    fn parse(text: &str) -> Option<Duration> {
        if text == "infinite" { Some(Duration::MAX) } else { parse_time(text) }
    }
}

/// A decimal number.
pub struct Number<T>(PhantomData<T>);

impl<T: FromStr> Kind for Number<T> {
    type Value<'a> = T;

    fn parse(text: &str) -> Option<T> {
        text.parse().ok()
    }
}

macro_rules! choices {
    ($($name:ident { $($variant:ident = $word:literal),* })*) => {$(
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[allow(missing_docs)] // each variant is named after its word
        pub enum $name {
            $($variant),*
        }

        impl $name {
            /// Returns the word that selects this choice.
            pub fn word(self) -> &'static str {
                match self {
                    $(Self::$variant => $word),*
                }
            }
        }

        impl Kind for $name {
            type Value<'a> = Self;

            fn parse(text: &str) -> Option<Self> {
                [$(Self::$variant),*].into_iter().find(|choice| choice.word() == text)
            }
        }
    )*};
}

choices! {
    BoolConversion { Normal = "normal", Legacy = "pre-3.1-bug" }
    Datagrams { Syslog = "", Udp = "udp", Quic = "quic" }
    HashAffinity { Always = "always", Maxconn = "maxconn", Maxqueue = "maxqueue" }
    HashKey { Id = "id", Id32 = "id32", Guid = "guid", Address = "addr", AddressAndPort = "addr-port" }
    LogProtocol { Legacy = "legacy", OctetCount = "octet-count" }
    RollbackLevel { None = "none", Failures = "failures", Lockout = "lockout", Denials = "denials" }
    SharedConfig { Off = "off", Restricted = "restricted", On = "on" }
}
