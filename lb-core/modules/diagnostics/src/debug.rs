//! Converters that record their input and pass it on: `debug`, `capture-req` and `capture-res`.

use haproxy_cfg_parser::model::{Address, LogFraming, LogTarget, StandardStream};
use lb_proxy::base::sample::{Sample, Type};
use lb_proxy::compile::Context;
use lb_proxy::model::filter::Side;
use lb_proxy::model::log::{Identity, Logger};
use lb_proxy::model::sample::converter::{Built, with};
use lb_proxy::model::sample::fetch::Args;

/// Syslog level of the messages.
const LEVEL_DEBUG: u8 = 7;

/// Compiles `debug([PREFIX][,SINK])`.
pub(crate) fn build(args: &Args<'_>, context: &mut Context<'_>) -> Built {
    let prefix = args.owned_bytes(0);
    let address = match args.text(1)?.filter(|name| !name.is_empty()).unwrap_or("buf0") {
        "stdout" => Address::Standard(StandardStream::Stdout),
        "stderr" => Address::Standard(StandardStream::Stderr),
        name if context.rings.iter().any(|ring| ring.name == name) => Address::Ring(name.to_owned()),
        name => return Err(format!("No such sink '{name}'")),
    };
    let target = LogTarget {
        address: Some(address),
        max_len: None,
        format: Some(LogFraming::Raw),
        sample: None,
        profile: None,
        facility: 0,
        level: LEVEL_DEBUG,
        min_level: 0,
        place: context.here.clone(),
    };
    let identity = Identity::of(None, &context.config.global);
    let logger = Logger::compile(&[target], identity, context).ok_or("cannot open the sink")?;

    with((prefix, logger), |(prefix, logger), input, _| {
        let value = format!(": type={} <{}>", type_name(&input), printable(&input));
        logger.send(LEVEL_DEBUG, &[b"[debug] ", prefix.as_slice(), value.as_bytes()].concat());
        Some(input)
    })
}

fn type_name(sample: &Sample<'_>) -> &'static str {
    match sample {
        Sample::Bool(_) => "bool",
        Sample::Int(_) => "sint",
        Sample::Ip(ip) if ip.is_ipv4() => "ipv4",
        Sample::Ip(_) => "ipv6",
        Sample::Str(_) => "str",
        Sample::Bin(_) => "bin",
        Sample::Method(..) => "meth",
    }
}

fn printable(sample: &Sample<'_>) -> String {
    let text = sample.borrow().cast(Type::Str).map(Sample::into_bytes).unwrap_or_default();
    text.iter().map(|byte| if matches!(byte, b' '..=b'~') { char::from(*byte) } else { '.' }).collect()
}

/// Compiles `capture-req(ID)` or `capture-res(ID)`.
pub(crate) fn capture(args: &Args<'_>, side: Side) -> Built {
    let slot =
        args.int(0)?.and_then(|id| u16::try_from(id).ok()).ok_or("expects the ID of a capture slot")?;
    with((), move |(), input: Sample<'_>, exchange| {
        let is_captured = exchange.capture_later(side, slot, &input.borrow().into_bytes());
        is_captured.then_some(input)
    })
}
