//! Keeps a computed `Location` on the site, unless the configuration names another host.

use crate::base::http::location::keep_on_site;
use crate::model::plan::Context;
use crate::model::sample::origin::{Origin, starts_with_text};
use haproxy_cfg_parser::model::LogFormat;
use lb_wire::http::Request;

/// How a location's format starts, which determines whether a leading `//` is intended.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LocationStart {
    /// A single slash, or a value that is made from the request's path.
    Path,
    /// Any other literal text, such as `//cdn.test`.
    Text,
    /// Any other value, such as a map's. It may be empty, and be followed by the path.
    Value,
}

impl LocationStart {
    pub(crate) fn of(format: &LogFormat, context: &Context<'_>) -> Self {
        if !Origin::of_format(format, context).may_name_host {
            Self::Path
        } else if starts_with_text(format) {
            Self::Text
        } else {
            Self::Value
        }
    }

    /// Prevents a client from choosing the host of `location` through a path such as `//other.test`.
    pub(crate) fn confine(self, location: &mut Vec<u8>, request: &Request) {
        let is_path = match self {
            Self::Path => true,
            Self::Text => false,
            // The paths `/` and `//` are also the start of every intended host.
            Self::Value => request.path().len() > 2 && location.starts_with(request.path()),
        };
        if is_path {
            keep_on_site(location);
        }
    }
}
