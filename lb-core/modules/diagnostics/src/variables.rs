//! The `dump_all_vars` fetch.

use haproxy_cfg_parser::model::Scope;
use lb_proxy::base::sample::Sample;
use lb_proxy::compile::Context;
use lb_proxy::model::sample::fetch::{Args, Built, with};

/// The scopes, in the order of the output.
const SCOPES: [(&str, Scope); 5] = [
    ("sess", Scope::Sess),
    ("txn", Scope::Txn),
    ("req", Scope::Req),
    ("res", Scope::Res),
    ("proc", Scope::Proc),
];

/// Default of `tune.bufsize`, which limits the output.
const DEFAULT_MAX_LEN: usize = 16_384;

/// Compiles `dump_all_vars([SCOPE][,PREFIX][,DELIMITER])`.
pub(crate) fn dump(args: &Args<'_>, context: &mut Context<'_>) -> Built {
    let word = |index: usize| args.bytes(index).filter(|word| !word.is_empty());
    let text = |index: usize| Some(word(index)?.display());
    let scopes: Vec<_> =
        SCOPES.into_iter().filter(|(name, _)| text(0).is_none_or(|expected| expected == *name)).collect();
    if scopes.is_empty()
        && let Some(name) = text(0)
    {
        return Err(format!("invalid scope '{name}', must be one of: sess, txn, req, res, proc"));
    }
    let prefix = text(1).unwrap_or_default().to_owned();
    let delimiter = word(2).cloned().unwrap_or_else(|| ", ".into());
    let max_len = context.config.global.tune.bufsize.unwrap_or(DEFAULT_MAX_LEN);

    with((scopes, prefix, delimiter), move |(scopes, prefix, delimiter), exchange| {
        let mut items = Vec::new();
        for (scope_name, scope) in scopes {
            let mut variables = exchange.vars_in(*scope);
            variables.retain(|(name, _)| name.starts_with(prefix));
            variables.sort_by(|(one, _), (other, _)| one.cmp(other));
            for (name, value) in variables {
                items.push([format!("{scope_name}.{name}=").into_bytes(), encode(value)].concat());
            }
        }

        let dump = items.join(delimiter.as_bytes());
        if dump.len() > max_len {
            return None;
        }
        Some(Sample::owned(dump))
    })
}

fn encode(value: Sample<'_>) -> Vec<u8> {
    match value {
        Sample::Bool(value) => value.to_string().into_bytes(),
        Sample::Int(value) => value.to_string().into_bytes(),
        Sample::Ip(value) => value.to_string().into_bytes(),
        Sample::Bin(bytes) => format!("x{}", hex::encode(bytes)).into_bytes(),
        Sample::Str(_) | Sample::Method(..) => {
            let mut out = vec![b'"'];
            for byte in value.into_bytes().iter() {
                match byte {
                    b'"' | b'\\' => out.extend([b'\\', *byte]),
                    b'\r' => out.extend(b"\\r"),
                    b'\n' => out.extend(b"\\n"),
                    8 => out.extend(b"\\b"),
                    0 => out.extend(b"\\0"),
                    _ => out.push(*byte),
                }
            }
            out.push(b'"');
            out
        }
    }
}
