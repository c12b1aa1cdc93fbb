//! Encodes DNS queries and decodes responses (RFC 1035, 2782, 6891), using hickory-proto.

use hickory_proto::op::{Edns, Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RData, RecordType};
use lb_proxy::model::resolve::{Question, Record, Service, canonical};
use std::collections::HashMap;
use std::net::IpAddr;

/// The QR and TC bits in the third byte of the header (RFC 1035 section 4.1.1).
const TRUNCATED_RESPONSE: u8 = 0x82;

fn record_type(question: Question) -> RecordType {
    match question {
        Question::A => RecordType::A,
        Question::Aaaa => RecordType::AAAA,
        Question::Srv => RecordType::SRV,
    }
}

/// The priorities of SRV records, by target and port.
pub(super) type Priorities = HashMap<(String, u16), u16>;

/// Classification of a DNS response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Reply {
    /// Records of the queried type, possibly reached through a CNAME.
    Records {
        /// The matching records; never empty.
        records: Vec<Record>,
        /// Whether the records were reached through a CNAME.
        aliased: bool,
        priorities: Priorities,
    },
    /// No record of the queried type.
    Empty,
    /// A CNAME chain that leads to no record.
    DanglingCname,
    /// The name does not exist (NXDOMAIN).
    Nx,
    /// The server refused the query (REFUSED).
    Refused,
    /// Any other error code.
    Other,
    /// The response was truncated.
    Truncated,
    /// Malformed, or not a response to the query.
    Invalid,
}

/// Encodes a query, or returns `None` if `name` is invalid. `payload` is the advertised EDNS
/// response size.
pub(super) fn query(id: u16, name: &str, question: Question, payload: u16) -> Option<Vec<u8>> {
    let name = Name::from_ascii(format!("{}.", canonical(name))).ok()?;
    let mut message = Message::new(id, MessageType::Query, OpCode::Query);
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(name, record_type(question)));
    let mut edns = Edns::new();
    edns.set_max_payload(payload);
    message.set_edns(edns);
    message.to_vec().ok()
}

/// Returns a message's id, or `None` if the message is too short.
pub(super) fn id(bytes: &[u8]) -> Option<u16> {
    bytes.first_chunk().map(|id| u16::from_be_bytes(*id))
}

/// Returns whether the message is a response that lacks records, because they did not fit.
pub(super) fn is_truncated(bytes: &[u8]) -> bool {
    bytes.get(2).is_some_and(|flags| flags & TRUNCATED_RESPONSE == TRUNCATED_RESPONSE)
}

/// Decodes and classifies the response to a query for `name`.
pub(super) fn reply(bytes: &[u8], name: &str, question: Question) -> Reply {
    match decode(bytes, name, question) {
        // As in HAProxy, the SRV records that fit are better than no servers.
        records @ Reply::Records { .. } if question == Question::Srv => records,
        _ if is_truncated(bytes) => Reply::Truncated,
        reply => reply,
    }
}

fn decode(bytes: &[u8], name: &str, question: Question) -> Reply {
    let Ok(message) = Message::from_vec(bytes) else { return Reply::Invalid };
    let questions = message.queries.as_slice();
    let repeats_question = matches!(questions, [query] if canonical(&query.name().to_ascii()) == canonical(name)
        && query.query_type() == record_type(question) && query.query_class() == DNSClass::IN);
    if message.metadata.message_type != MessageType::Response || !repeats_question {
        return Reply::Invalid;
    }
    match message.metadata.response_code {
        ResponseCode::NoError => records(&message, name, question),
        ResponseCode::NXDomain => Reply::Nx,
        ResponseCode::Refused => Reply::Refused,
        _ => Reply::Other,
    }
}

fn records(message: &Message, name: &str, question: Question) -> Reply {
    // Follow the CNAME chain, whose records may appear in any order. Taking at most one step per record
    // guards against CNAME loops.
    let mut owner = canonical(name);
    let mut aliased = false;
    for _ in 0..message.answers.len() {
        let next = message.answers.iter().find_map(|record| match &record.data {
            RData::CNAME(target) if canonical(&record.name.to_ascii()) == owner => {
                Some(canonical(&target.0.to_ascii()))
            }
            _ => None,
        });
        let Some(next) = next else { break };
        owner = next;
        aliased = true;
    }

    let found = message.answers.iter().filter(|record| canonical(&record.name.to_ascii()) == owner);
    let mut priorities = Priorities::new();
    for record in found.clone() {
        if let RData::SRV(service) = &record.data {
            let best =
                priorities.entry((canonical(&service.target.to_ascii()), service.port)).or_insert(u16::MAX);
            *best = service.priority.min(*best);
        }
    }

    let mut records: Vec<Record> =
        found.filter_map(|record| convert_record(&record.data, question)).collect();
    let additional = additional_addresses(message);
    for record in &mut records {
        if let Record::Service(service) = record {
            service.addresses = additional.get(&service.target).cloned().unwrap_or_default();
        }
    }
    match (records.is_empty(), aliased) {
        (false, _) => Reply::Records { records, aliased, priorities },
        (true, true) => Reply::DanglingCname,
        (true, false) => Reply::Empty,
    }
}

/// Returns the addresses in the additional section by host. For an SRV target, they save a separate query (RFC 2782).
fn additional_addresses(message: &Message) -> HashMap<String, Vec<IpAddr>> {
    let mut by_host: HashMap<String, Vec<IpAddr>> = HashMap::new();
    for record in &message.additionals {
        let ip = match &record.data {
            RData::A(address) => IpAddr::V4(address.0),
            RData::AAAA(address) => IpAddr::V6(address.0),
            _ => continue,
        };
        by_host.entry(canonical(&record.name.to_ascii())).or_default().push(ip);
    }
    by_host
}

fn convert_record(data: &RData, question: Question) -> Option<Record> {
    match (question, data) {
        (Question::A, RData::A(address)) => Some(Record::Address(IpAddr::V4(address.0))),
        (Question::Aaaa, RData::AAAA(address)) => Some(Record::Address(IpAddr::V6(address.0))),
        (Question::Srv, RData::SRV(service)) => Some(Record::Service(Service {
            target: canonical(&service.target.to_ascii()),
            port: service.port,
            weight: service.weight,
            addresses: Vec::new(),
        })),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, clippy::panic)]

    use super::*;
    use proptest::prelude::*;

    const NAME: &str = "www.example.test";

    /// Builds a DNS message from its flags, section counts and body.
    fn message(flags: u16, counts: [u16; 4], rest: &[&[u8]]) -> Vec<u8> {
        let head = [&[0x12, 0x34][..], &flags.to_be_bytes()].concat();
        let counts = counts.iter().flat_map(|count| count.to_be_bytes()).collect::<Vec<_>>();
        [&head[..], &counts, &rest.concat()].concat()
    }

    const QUESTION: &[u8] = b"\x03www\x07example\x04test\0\0\x01\0\x01";
    /// An A record for the queried name.
    const ADDRESS: &[u8] = b"\xc0\x0c\0\x01\0\x01\0\0\0\x3c\0\x04\x7f\0\0\x09";

    fn good() -> Vec<u8> {
        message(0x8180, [1, 1, 0, 0], &[QUESTION, ADDRESS])
    }

    fn address() -> Reply {
        Reply::Records {
            records: vec![Record::Address([127, 0, 0, 9].into())],
            aliased: false,
            priorities: Priorities::new(),
        }
    }

    #[test]
    fn responses_are_classified() {
        let other: &[u8] = b"\x03ftp\x07example\x04test\0\0\x01\0\x01";
        let chaos: &[u8] = b"\x03www\x07example\x04test\0\0\x01\0\x03";
        let six: &[u8] = b"\x03www\x07example\x04test\0\0\x1c\0\x01";
        let upper: &[u8] = b"\x03WWW\x07eXample\x04test\0\0\x01\0\x01";
        let alias: &[u8] = b"\xc0\x0c\0\x05\0\x01\0\0\0\x3c\0\x02\xc0\x10";
        let of_alias: &[u8] = b"\xc0\x10\0\x01\0\x01\0\0\0\x3c\0\x04\x7f\0\0\x09";
        let to_itself: &[u8] = b"\xc0\x0c\0\x05\0\x01\0\0\0\x3c\0\x02\xc0\x0c";
        let of_another: &[u8] = b"\x04evil\0\0\x01\0\x01\0\0\0\x3c\0\x04\x7f\x42\x42\x42";
        let short: &[u8] = b"\xc0\x0c\0\x01\0\x01\0\0\0\x3c\0\x03\x7f\0\0";
        let circle: &[u8] = b"\xc0\x0c\0\x01\0\x01";
        let aliased = |reply| match reply {
            Reply::Records { records, .. } => {
                Reply::Records { records, aliased: true, priorities: Priorities::new() }
            }
            other => other,
        };
        let table: [(Vec<u8>, Reply); 22] = [
            (good(), address()),
            (message(0x8180, [1, 1, 0, 0], &[upper, ADDRESS]), address()),
            (message(0x8180, [1, 2, 0, 0], &[QUESTION, of_another, ADDRESS]), address()),
            (message(0x8180, [1, 1, 0, 0], &[QUESTION, of_another]), Reply::Empty),
            (message(0x8180, [1, 2, 0, 0], &[QUESTION, of_alias, alias]), aliased(address())),
            (message(0x8180, [1, 1, 0, 0], &[QUESTION, alias]), Reply::DanglingCname),
            (message(0x8180, [1, 1, 0, 0], &[QUESTION, to_itself]), Reply::DanglingCname),
            (message(0x8180, [1, 0, 0, 0], &[QUESTION]), Reply::Empty),
            (message(0x8183, [1, 0, 0, 0], &[QUESTION]), Reply::Nx),
            (message(0x8185, [1, 0, 0, 0], &[QUESTION]), Reply::Refused),
            (message(0x8182, [1, 0, 0, 0], &[QUESTION]), Reply::Other),
            (message(0x8380, [1, 0, 0, 0], &[QUESTION]), Reply::Truncated),
            (message(0x0100, [1, 1, 0, 0], &[QUESTION, ADDRESS]), Reply::Invalid),
            (message(0x8180, [1, 1, 0, 0], &[other, ADDRESS]), Reply::Invalid),
            (message(0x8180, [1, 1, 0, 0], &[chaos, ADDRESS]), Reply::Invalid),
            (message(0x8180, [1, 1, 0, 0], &[six, ADDRESS]), Reply::Invalid),
            (message(0x8180, [2, 1, 0, 0], &[QUESTION, QUESTION, ADDRESS]), Reply::Invalid),
            (message(0x8180, [0, 1, 0, 0], &[of_another]), Reply::Invalid),
            (message(0x8180, [1, 1, 0, 0], &[QUESTION, short]), Reply::Invalid),
            (message(0x8180, [1, 999, 0, 0], &[QUESTION, ADDRESS]), Reply::Invalid),
            (message(0x8180, [1, 0, 0, 0], &[circle]), Reply::Invalid),
            (b"\x12\x34".to_vec(), Reply::Invalid),
        ];
        for (bytes, expected) in table {
            assert_eq!(reply(&bytes, NAME, Question::A), expected, "{}", bytes.escape_ascii());
        }
    }

    /// Additional records apply only to the SRV target that they name.
    #[test]
    fn srv_targets_get_their_additional_addresses() {
        let questions: &[u8] = b"\x03www\x07example\x04test\0\0\x21\0\x01";
        // Weight 7, port 8080, target a.test.
        let service: &[u8] = b"\xc0\x0c\0\x21\0\x01\0\0\0\x3c\0\x0e\0\x01\0\x07\x1f\x90\x01a\x04test\0";
        let four: &[u8] = b"\x01A\x04test\0\0\x01\0\x01\0\0\0\x3c\0\x04\x7f\0\0\x09";
        let six: &[u8] = b"\x01a\x04test\0\0\x1c\0\x01\0\0\0\x3c\0\x10\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x09";
        let other: &[u8] = b"\x01b\x04test\0\0\x01\0\x01\0\0\0\x3c\0\x04\x7f\x42\x42\x42";
        let text: &[u8] = b"\x01a\x04test\0\0\x10\0\x01\0\0\0\x3c\0\x02\x01x";
        let decode = |more: &[&[u8]]| {
            let parts = [&[questions, service], more].concat();
            let counts = [1, 1, 0, u16::try_from(more.len()).unwrap()];
            match reply(&message(0x8180, counts, &parts), NAME, Question::Srv) {
                Reply::Records { records, .. } => match &records[..] {
                    [Record::Service(service)] => service.addresses.clone(),
                    other => panic!("{other:?}"),
                },
                other => panic!("{other:?}"),
            }
        };
        let v4 = IpAddr::from([127, 0, 0, 9]);
        let v6: IpAddr = "::9".parse().unwrap();
        assert_eq!(decode(&[]), [] as [IpAddr; 0]);
        assert_eq!(decode(&[four]), [v4]);
        assert_eq!(decode(&[other, six, text, four]), [v6, v4]);
        assert_eq!(decode(&[other]), [] as [IpAddr; 0]);
        assert_eq!(decode(&[four; 40]).len(), 40);
    }

    #[test]
    fn incomplete_response_is_invalid() {
        let complete = good();
        for length in 0..complete.len() {
            assert_eq!(reply(&complete[..length], NAME, Question::A), Reply::Invalid, "{length} bytes");
        }
    }

    proptest! {
        /// Decoding arbitrary bytes never panics.
        #[test]
        fn decoding_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..600)) {
            for question in [Question::A, Question::Aaaa, Question::Srv] {
                reply(&bytes, NAME, question);
                reply(&message(0x8180, [1, 3, 1, 1], &[QUESTION, &bytes]), NAME, question);
            }
        }

        #[test]
        fn corrupt_byte_never_adds_records(at: prop::sample::Index, byte: u8) {
            let mut bytes = good();
            let at = at.index(bytes.len());
            bytes[at] = byte;
            if let Reply::Records { records, .. } = reply(&bytes, NAME, Question::A) {
                prop_assert_eq!(records.len(), 1);
            }
        }

        #[test]
        fn query_round_trips(id: u16, label in "[a-z][a-z0-9-]{0,20}[a-z0-9]") {
            let name = format!("{label}.test");
            let bytes = query(id, &name, Question::Srv, 8192).unwrap();
            prop_assert_eq!(super::id(&bytes), Some(id));
            let mut answer = bytes;
            answer[2] |= 0x80;
            prop_assert_eq!(reply(&answer, &name, Question::Srv), Reply::Empty);
        }
    }
}
