//! Fetches, converters and actions for binary data: packet headers, distcc messages, control characters and
//! HAProxy's binary header lists.
//!
//! This crate is internal to lb, and its items may change in any release.

mod control;
mod distcc;
mod ethernet;
mod fingerprint;
mod header_list;
mod ip;
mod policies;
mod tcp;
#[cfg(test)]
mod tests;

use lb_proxy::base::sample::Type::{Bin, Bool, Int, Ip, Str};
use lb_proxy::base::sample::{Needs, Sample};
use lb_proxy::model::module::Module;
use lb_proxy::model::sample::converter::{Built, convert, plain};
use lb_proxy::model::sample::fetch::fetch;

/// The binary data module.
pub static MODULE: Module = Module {
    name: "binary",
    actions: header_list::ACTIONS,
    fetches: &[
        fetch("ssl_c_policies", Str, Needs::Client, policies::build),
        distcc::BODY,
        distcc::PARAM,
        header_list::REQUEST,
        header_list::RESPONSE,
    ],
    converters: &[
        convert("has_ctl", Bin, Bool, |args, _| control::build(args.text(0)?.unwrap_or_default())),
        convert("eth.data", Bin, Bin, |_, _| part(|frame| frame.get(ethernet::header(frame)?.len()..))),
        convert("eth.dst", Bin, Bin, |_, _| part(|frame| frame.get(..6))),
        convert("eth.hdr", Bin, Bin, |_, _| part(ethernet::header)),
        convert("eth.proto", Bin, Int, |_, _| number(ethernet::protocol)),
        convert("eth.src", Bin, Bin, |_, _| part(|frame| frame.get(6..12))),
        convert("eth.vlan", Bin, Int, |_, _| number(ethernet::vlan)),
        convert("ip.data", Bin, Bin, |_, _| part(|packet| packet.get(ip::header(packet)?.len()..))),
        convert("ip.df", Bin, Int, |_, _| number(ip::dont_fragment)),
        convert("ip.dst", Bin, Ip, |_, _| decode(|packet| ip::destination(packet).map(Sample::Ip))),
        convert("ip.fp", Bin, Bin, |args, _| {
            let mode = args.int(0)?.unwrap_or(0);
            decode(move |packet| Some(Sample::Bin(fingerprint::compute(packet, mode)?.into())))
        }),
        convert("ip.hdr", Bin, Bin, |_, _| part(ip::header)),
        convert("ip.proto", Bin, Int, |_, _| number(ip::protocol)),
        convert("ip.src", Bin, Ip, |_, _| decode(|packet| ip::source(packet).map(Sample::Ip))),
        convert("ip.tos", Bin, Int, |_, _| number(ip::type_of_service)),
        convert("ip.ttl", Bin, Int, |_, _| number(ip::time_to_live)),
        convert("ip.ver", Bin, Int, |_, _| number(ip::version)),
        convert("tcp.dst", Bin, Int, |_, _| number(|segment| tcp::field(segment, tcp::DESTINATION_PORT))),
        convert("tcp.flags", Bin, Int, |_, _| number(|segment| tcp::field(segment, tcp::FLAGS))),
        convert("tcp.seq", Bin, Int, |_, _| number(|segment| tcp::field(segment, tcp::SEQUENCE_NUMBER))),
        convert("tcp.src", Bin, Int, |_, _| number(|segment| tcp::field(segment, tcp::SOURCE_PORT))),
        convert("tcp.win", Bin, Int, |_, _| number(|segment| tcp::field(segment, tcp::WINDOW))),
        convert("tcp.options.mss", Bin, Int, |_, _| number(|segment| tcp::value(segment, tcp::MSS, 2))),
        convert("tcp.options.sack", Bin, Int, |_, _| number(|segment| tcp::has(segment, tcp::SACK))),
        convert("tcp.options.tsopt", Bin, Int, |_, _| number(|segment| tcp::has(segment, tcp::TIMESTAMP))),
        convert("tcp.options.tsval", Bin, Int, |_, _| {
            number(|segment| tcp::value(segment, tcp::TIMESTAMP, 4))
        }),
        convert("tcp.options.wscale", Bin, Int, |_, _| number(|segment| tcp::value(segment, tcp::SCALE, 1))),
        convert("tcp.options.wsopt", Bin, Int, |_, _| number(|segment| tcp::has(segment, tcp::SCALE))),
        convert("tcp.options_list", Bin, Bin, |_, _| {
            decode(|segment| Some(Sample::Bin(tcp::options(segment)?.map(|(kind, _)| kind).collect())))
        }),
    ],
    ..Module::EMPTY
};

/// Creates a converter from a function of the input's bytes.
fn decode(read: impl Fn(&[u8]) -> Option<Sample<'static>> + Send + Sync + 'static) -> Built {
    plain(move |input| read(&input.into_bin()?))
}

/// Creates a converter that returns a part of its input.
fn part(select: fn(&[u8]) -> Option<&[u8]>) -> Built {
    decode(move |bytes| Some(Sample::Bin(select(bytes)?.to_vec().into())))
}

/// Creates a converter that returns an integer field of its input.
fn number(read: fn(&[u8]) -> Option<u32>) -> Built {
    decode(move |bytes| read(bytes).map(Sample::int))
}

/// Decodes a big-endian integer of up to four bytes.
fn big_endian(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0, |value, byte| value << 8 | u32::from(*byte))
}
