//! Scripts for the built-in protocol checks, such as `option redis-check`.
//!
//! Each check consists of the same steps as a `tcp-check` script. In status messages, `Text::Line(n)` quotes the first
//! line of the response from byte `n`, and `Text::Rest(n)` quotes everything from that byte.

use super::protocol;
use crate::base::check::Status;
use crate::base::pattern::Pattern;
use crate::model::check::script::{
    Action, Code, Connect, Expect, ExpectPattern, ResponseParser, Send, Step, Text,
};
use haproxy_cfg_parser::model::CheckKind;

/// Returns the steps of a built-in protocol check, or `None` for other kinds of check.
pub(super) fn steps(kind: &CheckKind) -> Option<Vec<Step>> {
    let steps = match kind {
        CheckKind::Redis => vec![
            send(b"*1\r\n$4\r\nPING\r\n"),
            Action::Expect(Box::new(Expect {
                error: Some(Status::L7Status),
                on_error: Some(Text::Line(0)),
                on_success: Some(Text::Fixed("Redis server is ok")),
                ..default_expect(ExpectPattern::Text(b"+PONG\r\n".to_vec()))
            })),
        ],
        CheckKind::SslHello => vec![
            Action::Send(Send::Hello),
            Action::Expect(Box::new(Expect {
                min_recv: Some(5),
                ok: Some(Status::L6Ok),
                error: Some(Status::L6Response),
                timeout: Some(Status::L6Timeout),
                // The first byte must be the record type of an alert (0x15) or a handshake (0x16).
                ..default_expect(regex("^1[56]", true)?)
            })),
        ],
        CheckKind::Smtp(hello) => smtp(hello)?,
        CheckKind::PgSql(user) => vec![
            connect_with_linger(),
            Action::Send(Send::Bytes(pgsql_hello(user))),
            // The reply must not be an ErrorResponse (`E`), but an authentication request (`R`, 0x52) of a known type.
            Action::Expect(Box::new(Expect {
                inverse: true,
                min_recv: Some(5),
                error: Some(Status::L7Response),
                on_error: Some(Text::Rest(6)),
                ..default_expect(regex("^E", false)?)
            })),
            Action::Expect(Box::new(Expect {
                min_recv: Some(9),
                error: Some(Status::L7Status),
                on_success: Some(Text::Fixed("PostgreSQL server is ok")),
                on_error: Some(Text::Fixed("PostgreSQL unknown error")),
                ..default_expect(regex("^52000000[A-Z0-9]{2}000000(00|02|03|04|05|06|07|09|0A)", true)?)
            })),
        ],
        CheckKind::MySql(None) => vec![connect_with_linger(), expect_parsed(protocol::mysql_handshake, None)],
        CheckKind::MySql(Some((user, is_pre_41))) => mysql_login(mysql_hello(user, *is_pre_41)),
        CheckKind::MySql8(user) => mysql8_login(user, b"mysql_native_password"),
        CheckKind::MySql8Sha2(user) => mysql8_login(user, b"caching_sha2_password"),
        CheckKind::Ldap => vec![
            // An anonymous LDAPv3 bind request (RFC 4511 4.2).
            send(b"\x30\x0c\x02\x01\x01\x60\x07\x02\x01\x03\x04\x00\x80\x00"),
            Action::Expect(Box::new(Expect {
                min_recv: Some(14),
                on_error: Some(Text::Fixed("Not LDAPv3 protocol")),
                ..default_expect(regex("^30", true)?)
            })),
            expect_parsed(protocol::ldap, None),
        ],
        CheckKind::Spop => vec![send(SPOP_HELLO), expect_parsed(protocol::spop, Some(4))],
        CheckKind::Connect | CheckKind::Tcp | CheckKind::Http(_) | CheckKind::External => return None,
    };

    let mut steps = numbered(steps);
    if matches!(kind, CheckKind::Spop)
        && let Some(response) = steps.last_mut()
    {
        // Health check status messages must report the SPOP response as step 3: the implicit connect is
        // step 1 and sending the HELLO frame is step 2.
        response.number = 3;
    }
    Some(steps)
}

/// Returns the steps of an agent check: send `agent-send` if set, then read the reply.
pub(super) fn agent(agent_send: Option<&[u8]>) -> Vec<Step> {
    let mut actions = Vec::new();
    if let Some(text) = agent_send {
        actions.push(send(text));
    }
    actions.push(expect_parsed(protocol::agent, None));

    let mut steps = numbered(actions);
    if let Some(response) = steps.last_mut() {
        // Status messages always call reading the agent's reply "step 2", even if no `agent-send` step
        // precedes it.
        response.number = 2;
    }
    steps
}

fn numbered(actions: Vec<Action>) -> Vec<Step> {
    let step = |(action, number)| Step { action, comment: None, number };
    actions.into_iter().zip(1..).map(step).collect()
}

fn send(bytes: &[u8]) -> Action {
    Action::Send(Send::Bytes(bytes.to_vec()))
}

fn connect_with_linger() -> Action {
    Action::Connect(Connect { linger: true, default: true, ..Connect::default() })
}

fn expect_parsed(parser: ResponseParser, min_recv: Option<usize>) -> Action {
    Action::Expect(Box::new(Expect { min_recv, ..default_expect(ExpectPattern::Protocol(parser)) }))
}

/// Compiles a regex. If `binary` is set, it is matched against the response's hexadecimal form.
fn regex(text: &str, binary: bool) -> Option<ExpectPattern> {
    let regex = Pattern::new(text, false).ok()?;
    Some(if binary { ExpectPattern::BinaryRegex(regex) } else { ExpectPattern::Regex(regex) })
}

/// Creates an `expect` step for `pattern` with default options.
pub(super) fn default_expect(pattern: ExpectPattern) -> Expect {
    Expect {
        inverse: false,
        pattern,
        min_recv: None,
        ok: None,
        error: None,
        timeout: None,
        on_success: None,
        on_error: None,
        code: None,
        restart_at: 0,
    }
}

/// Returns the SMTP check (RFC 5321): read the greeting, send the hello, then QUIT.
fn smtp(hello: &[u8]) -> Option<Vec<Action>> {
    let code = || Some(Code::Digits(3));
    let expect_2xx = |pattern: &str, min_recv, on_success| {
        Some(Action::Expect(Box::new(Expect {
            min_recv,
            error: Some(Status::L7Status),
            on_error: Some(Text::Line(4)),
            on_success,
            code: code(),
            ..default_expect(regex(pattern, false)?)
        })))
    };
    Some(vec![
        connect_with_linger(),
        Action::Expect(Box::new(Expect {
            min_recv: Some(4),
            error: Some(Status::L7Response),
            on_error: Some(Text::Line(0)),
            ..default_expect(regex("^[0-9]{3}[ \r]", false)?)
        })),
        expect_2xx("^2[0-9]{2}[ \r]", Some(4), None)?,
        send(&[hello, b"\r\n"].concat()),
        expect_2xx("^(2[0-9]{2}-[^\r]*\r\n)*2[0-9]{2}[ \r]", None, Some(Text::Line(4)))?,
        send(b"QUIT\r\n"),
        expect_2xx("^2[0-9]{2}[- \r]", Some(4), Some(Text::Line(4)))?,
    ])
}

/// Builds a PostgreSQL protocol 3 startup message for `user`.
fn pgsql_hello(user: &[u8]) -> Vec<u8> {
    let length = u32::try_from(user.len() + 15).unwrap_or(u32::MAX);
    [&length.to_be_bytes()[..], b"\x00\x03\x00\x00user\0", user, b"\0\0"].concat()
}

/// Builds a MySQL login packet without a password, followed by `COM_QUIT`. `is_pre_41` selects the
/// pre-4.1 format.
fn mysql_hello(user: &[u8], is_pre_41: bool) -> Vec<u8> {
    const PRE_41_HEAD: &[u8] = b"\x00\x80\x00\x00\x01";
    let login = [if is_pre_41 { PRE_41_HEAD } else { &MYSQL_41_HEAD }, user, b"\0\0"].concat();
    let mut packets = protocol::mysql_packet(1, &login);
    packets.extend_from_slice(protocol::MYSQL_QUIT);
    packets
}

/// Returns the steps of a login that names its authentication plugin. The server may request another one, so `COM_QUIT`
/// waits for its response.
fn mysql8_login(user: &[u8], plugin: &[u8]) -> Vec<Action> {
    let mut head = MYSQL_41_HEAD;
    head[2] = 0x08; // CLIENT_PLUGIN_AUTH
    let login = [&head[..], user, b"\0\0", plugin, b"\0"].concat();
    vec![
        connect_with_linger(),
        Action::Send(Send::Bytes(protocol::mysql_packet(1, &login))),
        expect_parsed(protocol::mysql_handshake, None),
        expect_parsed(protocol::mysql8_login_response, None),
        Action::Send(Send::Reply(protocol::mysql8_reply)),
        expect_parsed(protocol::mysql8_login_response, None),
    ]
}

/// Capability flags, maximum packet size, UTF-8 character set and 23 reserved bytes.
const MYSQL_41_HEAD: [u8; 32] = {
    let mut head = [0; 32];
    head[1] = 0x82;
    head[5] = 0x80;
    head[7] = 0x01;
    head[8] = 0x21;
    head
};

fn mysql_login(hello: Vec<u8>) -> Vec<Action> {
    vec![
        connect_with_linger(),
        Action::Send(Send::Bytes(hello)),
        expect_parsed(protocol::mysql_handshake, None),
        expect_parsed(protocol::mysql_login_response, None),
    ]
}

/// SPOP 2.0 HELLO frame with the `healthcheck` flag set.
const SPOP_HELLO: &[u8] = b"\0\0\0\x4e\x01\0\0\0\x01\0\0\x12supported-versions\x08\x032.0\x0emax-frame-size\x03\xfc\xf0\x06\x0ccapabilities\x08\0\x0bhealthcheck\x11";

/// Builds a timestamped SSLv3 ClientHello. Every SSL or TLS server responds to it, if only with an
/// alert.
pub fn ssl_hello(seconds: u32) -> Vec<u8> {
    let mut ciphers = Vec::with_capacity(78);
    for cipher in (0x01..=0x1b_u16).chain(0x2f..=0x3a) {
        ciphers.extend_from_slice(&cipher.to_be_bytes());
    }
    [
        // A handshake record of 0x79 bytes containing a ClientHello of 0x75 bytes.
        &b"\x16\x03\x00\x00\x79\x01\x00\x00\x75\x03\x00"[..],
        &seconds.to_be_bytes(),
        b"HAPROXYSSLCHK\nHAPROXYSSLCHK\n",
        b"\0\0\x4e",
        &ciphers,
        b"\x01\0",
    ]
    .concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Built-in checks must honour the `server` line's PROXY protocol and SOCKS settings.
    #[test]
    fn builtin_checks_use_the_server_connection_settings() {
        let user = || haproxy_cfg_parser::ByteString::from("u");
        for kind in [
            CheckKind::Smtp("EHLO a".into()),
            CheckKind::PgSql(user()),
            CheckKind::MySql(None),
            CheckKind::MySql(Some((user(), false))),
        ] {
            let first = steps(&kind).and_then(|steps| steps.into_iter().next()).map(|step| step.action);
            assert!(
                matches!(first, Some(Action::Connect(Connect { default: true, linger: true, .. }))),
                "{kind:?}"
            );
        }
    }

    #[test]
    fn hello_messages_have_their_declared_length() {
        assert_eq!(ssl_hello(0).len(), 5 + 0x79);
        assert_eq!(SPOP_HELLO.len(), 82);
        assert_eq!(pgsql_hello(b"abc").len(), 18);
        let expected =
            "25000001008200000080000121000000000000000000000000000000000000000000000061626300000100000001";
        assert_eq!(hex::encode(mysql_hello(b"abc", false)), expected);
        assert_eq!(hex::encode(mysql_hello(b"abc", true)), "0a000001008000000161626300000100000001");
    }
}
