//! `filter-sequence`: selects and orders a proxy's filters for one direction.

use crate::model::filter::{Positions, Side};
use crate::model::plan::Context;
use haproxy_cfg_parser::ByteString;
use haproxy_cfg_parser::model::Proxy;
use haproxy_cfg_parser::setting;

/// Filters that lb cannot disable in the given direction, because rules or `use-fcgi-app` enable them.
const REQUIRED: [(&str, Side); 3] =
    [("cache", Side::Response), ("fcgi-app", Side::Request), ("fcgi-app", Side::Response)];

/// The filter names that a proxy lists for requests and for responses. `None` keeps the order of the lines.
pub(super) struct Sequences<'a> {
    request: Option<Vec<&'a str>>,
    response: Option<Vec<&'a str>>,
}

impl<'a> Sequences<'a> {
    /// Reads and validates the `filter-sequence` lines of `proxy`. Several lines for one direction add up.
    /// `implied` has the names of the filters that are enabled without a `filter` line.
    pub(super) fn of(proxy: &'a Proxy, implied: &[&str], context: &mut Context<'_>) -> Self {
        Self {
            request: Self::read(proxy, Side::Request, implied, context),
            response: Self::read(proxy, Side::Response, implied, context),
        }
    }

    fn read(
        proxy: &'a Proxy,
        side: Side,
        implied: &[&str],
        context: &mut Context<'_>,
    ) -> Option<Vec<&'a str>> {
        let lines = proxy.filter_lines();
        let declared = || lines.iter().map(|(kind, args, _)| name_of(kind, args));
        let word = if side == Side::Request { "request" } else { "response" };

        let mut names = Vec::new();
        let mut last_place = None;
        for (args, place) in proxy.lines_of(setting::FILTER_SEQUENCE) {
            let [direction, list] = args else { continue };
            if direction != word {
                continue;
            }
            last_place = Some(place);
            for name in list.display().split(',') {
                // A misspelt name would otherwise disable the filter that was meant.
                if !declared().chain(implied.iter().copied()).any(|filter| selects(name, filter)) {
                    context.error(place, format!("'filter-sequence' : this section has no filter '{name}'."));
                } else if names.contains(&name) {
                    context.error(place, format!("'filter-sequence' : filter '{name}' is listed twice."));
                }
                names.push(name);
            }
        }

        let place = last_place?;
        for (name, _) in REQUIRED.into_iter().filter(|(_, required)| *required == side) {
            if declared().any(|filter| filter == name) && !names.contains(&name) {
                context.error(place, format!("'filter-sequence {word}' must list the filter '{name}'."));
            }
        }
        Some(names)
    }

    /// Returns the positions of the filter `name`, or `None` if the proxy has no `filter-sequence`.
    ///
    /// An unlisted filter is disabled in that direction. If it has no `filter` line, it runs last instead.
    pub(super) fn positions(&self, name: &str, is_implied: bool) -> Option<Positions> {
        let position = |names: &Option<Vec<&str>>| {
            // Without a sequence for this direction, all filters tie and so keep the order of their lines.
            let Some(names) = names else { return Some(0) };
            let index = match names.iter().position(|listed| selects(listed, name)) {
                Some(index) => index,
                None if is_implied => names.len(),
                None => return None,
            };
            Some(u16::try_from(index).unwrap_or(u16::MAX))
        };
        if self.request.is_none() && self.response.is_none() {
            return None;
        }
        Some(Positions { request: position(&self.request), response: position(&self.response) })
    }
}

/// Returns the name by which a sequence refers to a `filter` line.
pub(super) fn name_of<'a>(kind: &'a str, args: &'a [ByteString]) -> &'a str {
    match (kind, args) {
        ("lua", [name, ..]) => name.display(),
        _ => kind,
    }
}

/// Returns whether `listed` refers to `filter`. `compression` stands for both `comp-req` and `comp-res`.
fn selects(listed: &str, filter: &str) -> bool {
    listed == filter || (filter == "compression" && matches!(listed, "comp-req" | "comp-res"))
}
