//! Statistics values and their type tags (management guide 9.2 "Typed output format").

use std::borrow::Cow;

/// A statistics value. `None` means not applicable and prints as an empty field.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    None,
    U32(u32),
    U64(u64),
    S32(i32),
    Str(Cow<'static, str>),
    /// A number of seconds, whose fractional part is printed only with `float`.
    Seconds(f64),
}

impl Value {
    /// Converts a number to a 32-bit value, saturating on overflow.
    pub fn u32(number: u64) -> Self {
        Self::U32(u32::try_from(number).unwrap_or(u32::MAX))
    }

    /// Returns the type name that `show stat typed` prints for this value, such as `u32`.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::None => "",
            Self::U32(_) | Self::Seconds(_) => "u32",
            Self::U64(_) => "u64",
            Self::S32(_) => "s32",
            Self::Str(_) => "str",
        }
    }

    /// Formats the value. With `float`, seconds keep their fractional part.
    pub fn text(&self, float: bool) -> Cow<'_, str> {
        match self {
            Self::None => Cow::Borrowed(""),
            Self::U32(number) => number.to_string().into(),
            Self::U64(number) => number.to_string().into(),
            Self::S32(number) => number.to_string().into(),
            Self::Str(text) => Cow::Borrowed(text),
            Self::Seconds(seconds) if float => format!("{seconds:.6}").into(),
            Self::Seconds(seconds) => format!("{}", seconds.trunc()).into(),
        }
    }
}

/// The origin, nature and scope of a value, as the three letters of typed output. For example,
/// `MGP` means metric, gauge, process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Tags(pub [u8; 3]);

impl Tags {
    /// Returns the three tag letters, such as `MGP` for metric, gauge, process.
    pub(super) fn letters(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default()
    }

    /// Returns where the value comes from, such as `Metric` or `Config`. This is `origin` in JSON output.
    pub(super) fn origin(&self) -> &'static str {
        match self.0[0] {
            b'M' => "Metric",
            b'S' => "Status",
            b'K' => "Key",
            b'C' => "Config",
            _ => "Product",
        }
    }

    /// Returns the kind of value, such as `Counter` or `Gauge`. This is `nature` in JSON output.
    pub(super) fn nature(&self) -> &'static str {
        match self.0[1] {
            b'A' => "Age",
            b'a' => "Avg",
            b'C' => "Counter",
            b'D' => "Duration",
            b'G' => "Gauge",
            b'L' => "Limit",
            b'M' => "Max",
            b'm' => "Min",
            b'N' => "Name",
            b'O' => "Output",
            b'R' => "Rate",
            _ => "Time",
        }
    }

    /// Returns what the value applies to, such as `Process` or `Cluster`. This is `scope` in JSON output.
    pub(super) fn scope(&self) -> &'static str {
        match self.0[2] {
            b'C' => "Cluster",
            b'P' => "Process",
            b'S' => "Service",
            _ => "System",
        }
    }
}
