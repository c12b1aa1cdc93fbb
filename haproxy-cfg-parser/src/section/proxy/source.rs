//! Parses a backend's `source` and `dispatch` lines.

use crate::context::{Args, Cx};
use crate::model::{Address, Source};
use crate::section::draft::Draft;
use crate::value;

pub(crate) fn source(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    if args.get(1).is_empty() {
        cx.error(
            args,
            0,
            "'source' expects <addr>[:<port>], and optionally 'usesrc' <addr>, and 'interface' <name>.",
        );
        return;
    }
    let address = match cx.resolved_address(args.get(1)) {
        Ok(address) => address,
        Err(error) => {
            cx.error(args, 1, format!("'source {}' : {error}", args.get(1)));
            return;
        }
    };

    let mut source = Source { address, usesrc: None, interface: None };
    let mut index = 2;
    while args.has(index) {
        let value = args.get(index + 1);
        match args.get(index) {
            "usesrc" => {
                if value.is_empty() {
                    cx.error(
                        args,
                        index,
                        "'usesrc' expects <addr>[:<port>], 'client', or 'clientip' as argument.",
                    );
                    return;
                }
                source.usesrc = Some(vec![crate::section::server::usesrc(cx, value)]);
            }
            "interface" => {
                if value.is_empty() {
                    cx.error(args, index, "'interface' : missing interface name.");
                    return;
                }
                source.interface = Some(value.into());
            }
            _ => {
                cx.error(args, index, "'source' only supports optional keywords 'interface' and 'usesrc'.");
                return;
            }
        }
        index += 2;
    }
    draft.proxy.source = Some(source);
}

pub(crate) fn dispatch(cx: &mut Cx<'_>, draft: &mut Draft, args: &Args<'_>) {
    let text = args.get(1);
    match value::address(text, &cx.env) {
        Ok(Address::Inet { ports: (0, _), .. }) => {
            cx.error(args, 1, format!("'dispatch' : missing port specification in '{text}'"));
        }
        Ok(address) => draft.proxy.dispatch = Some(cx.select_destination_family(address, text)),
        Err(_) if text.is_empty() => {
            cx.error(args, 0, "'dispatch' : '' resolves to an empty address (environment variable missing?)");
        }
        Err(error) => cx.error(args, 1, format!("'dispatch' : {error}")),
    }
}
