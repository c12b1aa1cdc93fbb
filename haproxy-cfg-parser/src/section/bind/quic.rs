//! `quic4@`, `quic6@` and `quic+` addresses on `bind` lines.

use crate::context::{Args, Cx};
use crate::model::{Address, Bind};
use crate::setting;

/// Turns the QUIC addresses of a line into plain ones, and marks the line as one for QUIC. Returns `false` after
/// reporting an error.
pub(super) fn resolve(cx: &mut Cx<'_>, args: &Args<'_>, line: &mut Bind) -> bool {
    let mut count = 0;
    for (address, _) in &mut line.addresses {
        let Some(text) = crate::value::without_quic_prefix(address) else { continue };
        let parsed = super::addresses(cx, args, "'bind'", &text);
        let Some((parsed, _)) = parsed.and_then(|mut list| list.pop()) else { return false };
        if !matches!(parsed, Address::Inet { .. } | Address::Fd(_)) {
            cx.error(args, 1, "'bind' : QUIC requires an IP address or 'fd@'.");
            return false;
        }
        *address = parsed;
        count += 1;
    }

    if count == 0 {
        return true;
    }
    if count < line.addresses.len() {
        cx.error(args, 1, "'bind' : cannot mix datagram and stream protocols on a single \"bind\" line.");
        return false;
    }

    if !line.options.ssl {
        line.options.ssl = true;
        let text = "QUIC protocol detected, enabling ssl. Use 'ssl' to shut this warning.";
        cx.warn(args, 1, format!("'bind {}' in section '{}' : {text}", args.get(1), cx.section));
    }
    line.options.others.push((setting::DGRAM.name, vec!["quic".into()]));
    true
}
