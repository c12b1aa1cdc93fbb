//! Converters for the CONNECT and CONNACK packets of MQTT 3.1, 3.1.1 and 5.0.
//!
//! These are the first packets of the client and of the broker. For example,
//! `req.payload(0,0),mqtt_field_value(connect,client_identifier)` yields a key for persistence. If the packet is
//! incomplete, a content rule waits for more data. A *will* is the message that the broker publishes if it loses the client.

use super::fix::{final_result, need_more_data};
use crate::base::sample::{Sample, Type};
use crate::model::sample::converter::{ConverterSpec, convert, with};
use PropertyScope::{Connack, Connect, Will};

pub(super) const ROWS: &[ConverterSpec] = &[
    convert("mqtt_is_valid", Type::Bin, Type::Bool, |_, _| {
        with((), |(), input, exchange| match parse_packet(&input.into_bytes()) {
            Ok(_) => final_result(true, exchange),
            Err(ParseError::Invalid) => final_result(false, exchange),
            Err(ParseError::Incomplete) => need_more_data(exchange),
        })
    }),
    convert("mqtt_field_value", Type::Bin, Type::Str, |args, context| {
        let kind_name = args.required(0)?;
        let name = args.text(1)?.unwrap_or_default();
        let kind = parse_packet_type(kind_name).ok_or_else(|| format!("Unknown MQTT type '{kind_name}'"))?;
        let field = parse_field(kind, name)
            .ok_or_else(|| format!("Unknown MQTT field name '{name}' for packet type '{kind_name}'"))?;
        with((kind, field, context.here.clone()), |(kind, field, place), input, exchange| {
            let bytes = input.into_bytes();
            match parse_packet(&bytes) {
                Ok(packet) if packet.kind == *kind => packet.value(*field).map(|value| match value {
                    Value::Number(number) => Sample::owned(number.to_string().into_bytes()),
                    Value::Text(text) => Sample::owned(text.to_vec()),
                }),
                Err(ParseError::Incomplete) => {
                    if let Some(peeked) = &exchange.peeked
                        && peeked.is_request_full()
                        && peeked.request.filled() == &bytes[..]
                    {
                        exchange.record_failure(Some(place), "the MQTT packet exceeds 'tune.bufsize'");
                    }
                    need_more_data(exchange)
                }
                _ => None,
            }
        })
    }),
];

// Packet types.
const CONNECT: u8 = 1;
const CONNACK: u8 = 2;
/// Marks the entries of `FIELDS` that both packet types have.
const BOTH: u8 = 0;

// Flags of a CONNECT packet.
const RESERVED_FLAG: u8 = 0x01;
const WILL_FLAG: u8 = 0x04;
const PASSWORD_FLAG: u8 = 0x40;
const USERNAME_FLAG: u8 = 0x80;

/// A field that `mqtt_field_value` can extract.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Field {
    Flags,
    ProtocolName,
    ProtocolVersion,
    ClientIdentifier,
    WillTopic,
    WillPayload,
    Username,
    Password,
    Keepalive,
    ReasonCode,
    /// An MQTT 5.0 property, by identifier.
    Property(u8),
}

/// Field names and the packet type that contains each.
const FIELDS: [(&str, u8, Field); 10] = [
    ("flags", BOTH, Field::Flags),
    ("protocol_name", CONNECT, Field::ProtocolName),
    ("protocol_version", BOTH, Field::ProtocolVersion),
    ("client_identifier", CONNECT, Field::ClientIdentifier),
    ("will_topic", CONNECT, Field::WillTopic),
    ("will_payload", CONNECT, Field::WillPayload),
    ("username", CONNECT, Field::Username),
    ("password", CONNECT, Field::Password),
    ("keepalive", CONNECT, Field::Keepalive),
    ("reason_code", CONNACK, Field::ReasonCode),
];

/// Packet type names, starting at type 1.
const PACKET_TYPES: [&str; 15] = [
    "connect",
    "connack",
    "publish",
    "puback",
    "pubrec",
    "pubrel",
    "pubcomp",
    "subscribe",
    "suback",
    "unsubscribe",
    "unsuback",
    "pingreq",
    "pingresp",
    "disconnect",
    "auth",
];

/// Parses a packet type, given by its name or its number.
fn parse_packet_type(name: &str) -> Option<u8> {
    (1..=15)
        .zip(PACKET_TYPES)
        .find(|(number, known)| known.eq_ignore_ascii_case(name) || number.to_string() == name)
        .map(|(number, _)| number)
}

/// Parses the name of a field. Returns `None` unless packets of type `kind` can have that field.
fn parse_field(kind: u8, name: &str) -> Option<Field> {
    for (field_name, packet_type, field) in FIELDS {
        let is_in_packet = packet_type == kind || (packet_type == BOTH && kind <= CONNACK);
        if is_in_packet && field_name.eq_ignore_ascii_case(name) {
            return Some(field);
        }
    }

    // A property is named by its identifier.
    let property = PROPERTIES.iter().find(|property| property.id.to_string() == name)?;
    let is_in_packet = match kind {
        CONNECT => property.scopes.contains(&Connect) || property.scopes.contains(&Will),
        CONNACK => property.scopes.contains(&Connack),
        _ => false,
    };
    is_in_packet.then_some(Field::Property(property.id))
}

/// Part of a packet in which a property may appear.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PropertyScope {
    Connect,
    Will,
    Connack,
}

/// Data type of a property value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PropertyType {
    /// One byte that must be 0 or 1.
    Bool,
    /// A two-byte integer.
    U16,
    /// A non-zero two-byte integer.
    NonZeroU16,
    /// A four-byte integer.
    U32,
    /// A non-zero four-byte integer.
    NonZeroU32,
    /// A length-prefixed string or binary data.
    Text,
    /// A pair of strings. The property may be repeated.
    Pair,
}

struct Property {
    id: u8,
    value_type: PropertyType,
    scopes: &'static [PropertyScope],
}

const fn row(id: u8, value_type: PropertyType, scopes: &'static [PropertyScope]) -> Property {
    Property { id, value_type, scopes }
}

/// MQTT 5.0 properties (section 2.2.2.2 of the specification).
const PROPERTIES: &[Property] = &[
    row(1, PropertyType::Bool, &[Will]),             // Payload Format Indicator
    row(2, PropertyType::U32, &[Will]),              // Message Expiry Interval
    row(3, PropertyType::Text, &[Will]),             // Content Type
    row(8, PropertyType::Text, &[Will]),             // Response Topic
    row(9, PropertyType::Text, &[Will]),             // Correlation Data
    row(17, PropertyType::U32, &[Connect, Connack]), // Session Expiry Interval
    row(18, PropertyType::Text, &[Connack]),         // Assigned Client Identifier
    row(19, PropertyType::U16, &[Connack]),          // Server Keep Alive
    row(21, PropertyType::Text, &[Connect, Connack]), // Authentication Method
    row(22, PropertyType::Text, &[Connect, Connack]), // Authentication Data
    row(23, PropertyType::Bool, &[Connect]),         // Request Problem Information
    row(24, PropertyType::U32, &[Will]),             // Will Delay Interval
    row(25, PropertyType::Bool, &[Connect]),         // Request Response Information
    row(26, PropertyType::Text, &[Connack]),         // Response Information
    row(28, PropertyType::Text, &[Connack]),         // Server Reference
    row(31, PropertyType::Text, &[Connack]),         // Reason String
    row(33, PropertyType::NonZeroU16, &[Connect, Connack]), // Receive Maximum
    row(34, PropertyType::U16, &[Connect, Connack]), // Topic Alias Maximum
    row(36, PropertyType::Bool, &[Connack]),         // Maximum QoS
    row(37, PropertyType::Bool, &[Connack]),         // Retain Available
    row(38, PropertyType::Pair, &[Connect, Will, Connack]), // User Property
    row(39, PropertyType::NonZeroU32, &[Connect, Connack]), // Maximum Packet Size
    row(40, PropertyType::Bool, &[Connack]),         // Wildcard Subscription Available
    row(41, PropertyType::Bool, &[Connack]),         // Subscription Identifier Available
    row(42, PropertyType::Bool, &[Connack]),         // Shared Subscription Available
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Value<'a> {
    Number(u32),
    Text(&'a [u8]),
}

/// Error from parsing an MQTT packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ParseError {
    /// The data is not a valid CONNECT or CONNACK packet.
    Invalid,
    /// The packet is truncated; more data may arrive.
    Incomplete,
}

/// A parsed packet: its type and its fields in wire order.
#[derive(Debug, Default)]
struct Packet<'a> {
    kind: u8,
    fields: Vec<(Field, Value<'a>)>,
}

impl<'a> Packet<'a> {
    fn value(&self, field: Field) -> Option<Value<'a>> {
        self.fields.iter().find(|(name, _)| *name == field).map(|(_, value)| *value)
    }

    fn push_number(&mut self, field: Field, value: impl Into<u32>) {
        self.fields.push((field, Value::Number(value.into())));
    }

    fn read_text(&mut self, field: Field, reader: &mut Reader<'a>) -> Option<()> {
        self.fields.push((field, Value::Text(reader.text()?)));
        Some(())
    }

    /// Parses a property list. As in HAProxy, absent numeric properties read as 0.
    fn read_properties(&mut self, reader: &mut Reader<'a>, scope: PropertyScope) -> Option<()> {
        let length = reader.varint()?;
        let mut reader = Reader(reader.take(length)?);
        let first = self.fields.len();
        while !reader.0.is_empty() {
            let id = reader.byte()?;
            let row = PROPERTIES.iter().find(|row| row.id == id && row.scopes.contains(&scope))?;
            let value = match row.value_type {
                PropertyType::Bool => Value::Number(u32::from(reader.byte().filter(|value| *value < 2)?)),
                PropertyType::U16 => Value::Number(u32::from(reader.u16()?)),
                PropertyType::NonZeroU16 => {
                    Value::Number(u32::from(reader.u16().filter(|value| *value > 0)?))
                }
                PropertyType::U32 => Value::Number(reader.u32()?),
                PropertyType::NonZeroU32 => Value::Number(reader.u32().filter(|value| *value > 0)?),
                PropertyType::Text => Value::Text(reader.text()?),
                // User properties cannot be extracted, so skip the name and the value.
                PropertyType::Pair => {
                    reader.text()?;
                    reader.text()?;
                    continue;
                }
            };
            let field = Field::Property(id);
            // A property must not be repeated.
            if self.fields.get(first..)?.iter().any(|found| found.0 == field) {
                return None;
            }
            self.fields.push((field, value));
        }

        for row in PROPERTIES.iter().filter(|row| row.scopes.contains(&scope)) {
            let is_number = !matches!(row.value_type, PropertyType::Text | PropertyType::Pair);
            if is_number && self.value(Field::Property(row.id)).is_none() {
                self.push_number(Field::Property(row.id), 0_u8);
            }
        }
        Some(())
    }
}

/// Cursor over the unread bytes of a packet.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn byte(&mut self) -> Option<u8> {
        self.take(1)?.first().copied()
    }

    fn u16(&mut self) -> Option<u16> {
        Some(u16::from_be_bytes(self.take(2)?.try_into().ok()?))
    }

    fn u32(&mut self) -> Option<u32> {
        Some(u32::from_be_bytes(self.take(4)?.try_into().ok()?))
    }

    /// Reads a string or binary data, which starts with its length in two bytes.
    fn text(&mut self) -> Option<&'a [u8]> {
        let length = self.u16()?;
        self.take(length.into())
    }

    /// Reads a variable byte integer: one to four bytes of seven bits each, least significant
    /// first.
    fn varint(&mut self) -> Option<usize> {
        let mut length = 0;
        for index in 0..4 {
            let byte = self.byte()?;
            length |= usize::from(byte & 0x7f) << (7 * index);
            if byte < 0x80 {
                return Some(length);
            }
        }
        None
    }
}

/// Parses the MQTT packet at the start of `bytes`. Unlike HAProxy, lb never reads past the declared length
/// of a CONNACK packet into the data that follows it.
fn parse_packet(bytes: &[u8]) -> Result<Packet<'_>, ParseError> {
    if bytes.len() < 2 {
        return Err(ParseError::Incomplete);
    }

    let mut reader = Reader(bytes);
    let first = reader.byte().ok_or(ParseError::Incomplete)?;
    let length = reader.varint().ok_or(ParseError::Invalid)?;
    let packet = Packet { kind: first >> 4, fields: Vec::new() };
    // The fixed header flags of CONNECT and CONNACK must be zero.
    if !matches!(packet.kind, CONNECT | CONNACK) || first & 0xf != 0 {
        return Err(ParseError::Invalid);
    }

    let body = Reader(reader.take(length).ok_or(ParseError::Incomplete)?);
    let read = if packet.kind == CONNECT { parse_connect(packet, body) } else { parse_connack(packet, body) };
    read.ok_or(ParseError::Invalid)
}

/// Parses a CONNECT packet after its fixed header (section 3.1). Returns `None` if it is invalid.
fn parse_connect<'a>(mut packet: Packet<'a>, mut reader: Reader<'a>) -> Option<Packet<'a>> {
    let name = reader.text()?;
    // "MQIsdp" is the name in MQTT 3.1.
    if !name.eq_ignore_ascii_case(b"MQTT") && !name.eq_ignore_ascii_case(b"MQIsdp") {
        return None;
    }

    packet.fields.push((Field::ProtocolName, Value::Text(name)));
    // 3 is MQTT 3.1, 4 is 3.1.1, and 5 is 5.0.
    let version = reader.byte().filter(|version| (3..=5).contains(version))?;
    packet.push_number(Field::ProtocolVersion, version);
    let flags = reader.byte().filter(|flags| flags & RESERVED_FLAG == 0)?;
    packet.push_number(Field::Flags, flags);
    let keepalive = reader.u16()?;
    packet.push_number(Field::Keepalive, keepalive);
    if version == 5 {
        packet.read_properties(&mut reader, Connect)?;
    }

    packet.read_text(Field::ClientIdentifier, &mut reader)?;
    if flags & WILL_FLAG != 0 {
        if version == 5 {
            packet.read_properties(&mut reader, Will)?;
        }
        packet.read_text(Field::WillTopic, &mut reader)?;
        packet.read_text(Field::WillPayload, &mut reader)?;
    }
    if flags & USERNAME_FLAG != 0 {
        packet.read_text(Field::Username, &mut reader)?;
    }
    if flags & PASSWORD_FLAG != 0 {
        packet.read_text(Field::Password, &mut reader)?;
    }
    reader.0.is_empty().then_some(packet)
}

/// Parses a CONNACK packet after its fixed header (section 3.2). Returns `None` if it is invalid.
fn parse_connack<'a>(mut packet: Packet<'a>, mut reader: Reader<'a>) -> Option<Packet<'a>> {
    // Only the lowest bit, Session Present, is defined.
    let flags = reader.byte().filter(|flags| *flags < 2)?;
    packet.push_number(Field::Flags, flags);
    let reason = reader.byte()?;
    packet.push_number(Field::ReasonCode, reason);
    // A CONNACK does not state the MQTT version. Only MQTT 5.0 has more bytes after the reason code: a
    // property list, which takes at least one byte even when empty.
    let version: u8 = if reader.0.is_empty() { 4 } else { 5 };
    packet.push_number(Field::ProtocolVersion, version);
    if version == 5 {
        packet.read_properties(&mut reader, Connack)?;
    }
    reader.0.is_empty().then_some(packet)
}

#[cfg(test)]
#[allow(clippy::unwrap_used, clippy::panic)]
mod tests {
    use super::*;
    use crate::model::rule::Verdict;
    use crate::testing::{exchange, http_frontend};
    use proptest::prelude::*;

    #[test]
    fn packets_are_read_as_haproxy_reads_them() {
        let values = |kind: &str, names: &[&str]| {
            let one = |name: &&str| format!("%[var(txn.b),mqtt_field_value({kind},{name})]");
            names.iter().map(one).collect::<Vec<_>>().join("|")
        };
        let names: Vec<&str> = FIELDS.iter().map(|row| row.0).collect();
        let connect = values("connect", &[&names[..1], &names[1..9]].concat());
        let properties =
            values("1", &["17", "33", "39", "34", "25", "23", "21", "22", "1", "2", "3", "8", "9"]);
        let connack = values(
            "CONNACK",
            &[
                "flags",
                "protocol_version",
                "Reason_Code",
                "17",
                "33",
                "36",
                "37",
                "39",
                "18",
                "34",
                "31",
                "40",
                "41",
                "42",
                "19",
                "26",
                "28",
                "21",
                "22",
            ],
        );
        let frontend = http_frontend(&format!(
            " http-request set-var(txn.b) req.fhdr(x),b64dec\n \
             http-request return status 200 content-type a/b lf-string \"<%[var(txn.b),mqtt_is_valid]> {connect}\" if {{ path /m }}\n \
             http-request return status 200 content-type a/b lf-string \"{properties}\" if {{ path /p }}\n \
             http-request return status 200 content-type a/b lf-string \"<%[var(txn.b),mqtt_is_valid]> {connack}\""
        ));
        let mut wrong = Vec::new();
        for line in include_str!("../testdata/mqtt-3.2.26.tsv").lines().skip(1) {
            let [path, packet, expected] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
            let head = format!("GET /{path} HTTP/1.1\r\nx: {packet}\r\n\r\n");
            let mut exchange = exchange(frontend.clone(), head.as_bytes());
            let Verdict::Reply(reply) = frontend.rules.http_request.run(&mut exchange) else {
                panic!("{line}")
            };
            let found = String::from_utf8_lossy(&reply.message.body).into_owned();
            if found != expected {
                wrong.push(format!("{line} but {found}"));
            }
        }
        assert!(wrong.is_empty(), "{} differ:\n{}", wrong.len(), wrong.join("\n"));
    }

    #[test]
    fn unknown_fields_are_refused() {
        for (kind_name, name) in [
            ("connect", "foo"),
            ("connect", "99"),
            ("connect", "017"),
            ("connack", "username"),
            ("publish", "flags"),
            ("3", "17"),
        ] {
            assert_eq!(parse_field(parse_packet_type(kind_name).unwrap(), name), None, "{kind_name} {name}");
        }
        assert_eq!(
            (parse_packet_type("foo"), parse_packet_type("0"), parse_packet_type("16")),
            (None, None, None)
        );
    }

    proptest! {
        #[test]
        fn arbitrary_input_does_not_panic(mut bytes in proptest::collection::vec(prop_oneof![0..9_u8, any::<u8>()], 0..99), ack: bool) {
            let _ = parse_packet(&bytes);
            let start = if ack { &b"\x20\x30\0\0"[..] } else { b"\x10\x30\0\x04MQTT\x05\x06\0\0" };
            bytes.splice(0..0, start.iter().copied());
            let _ = parse_packet(&bytes);
        }
    }
}
