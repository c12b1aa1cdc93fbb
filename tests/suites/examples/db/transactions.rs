//! PostgreSQL's transaction semantics on the wire: the response to each message and the
//! `ReadyForQuery` status.

use super::{Database, PASSWORD, code};
use bytes::{BufMut as _, BytesMut};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_postgres::SimpleQueryMessage;

#[tokio::test]
async fn aborted_transaction_rejects_statements_until_it_ends() {
    let database = Database::start(&[]);
    let one = database.connect().await;
    let other = database.connect().await;
    one.batch_execute("CREATE TABLE n (a BIGINT PRIMARY KEY)").await.unwrap();
    one.batch_execute("BEGIN; INSERT INTO n VALUES (1)").await.unwrap();
    assert_eq!(code(&one.batch_execute("INSERT INTO n VALUES (1)").await.unwrap_err()), "23505");
    for sql in ["SELECT 1", "INSERT INTO n VALUES (2)", "BEGIN", "SET client_encoding TO 'UTF8'"] {
        assert_eq!(code(&one.batch_execute(sql).await.unwrap_err()), "25P02", "{sql}");
        assert_eq!(code(&one.query(sql, &[]).await.unwrap_err()), "25P02", "{sql}");
    }
    other.batch_execute("INSERT INTO n VALUES (3)").await.expect("a failed transaction holds no lock");
    one.batch_execute("ROLLBACK; INSERT INTO n VALUES (4)").await.unwrap();
    let rows = other.query("SELECT a FROM n ORDER BY a", &[]).await.unwrap();
    assert_eq!(rows.iter().map(|row| row.get::<_, i64>(0)).collect::<Vec<_>>(), [3, 4]);
}

#[tokio::test]
async fn begin_and_commit_split_a_multi_statement_query() {
    let database = Database::start(&[]);
    let client = database.connect().await;
    let text = "CREATE TABLE n (a BIGINT); INSERT INTO n VALUES (1); BEGIN; INSERT INTO n VALUES (2); COMMIT; \
                INSERT INTO n VALUES (3); SELECT absent";
    assert_eq!(code(&client.batch_execute(text).await.unwrap_err()), "42703");
    let kept = client.simple_query("SELECT a FROM n").await.unwrap();
    let kept = kept.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => row.get(0),
        _ => None,
    });
    assert_eq!(kept.collect::<Vec<_>>(), ["1", "2"]);
}

#[tokio::test]
async fn messages_up_to_sync_are_one_transaction() {
    let database = Database::start(&[]);
    let client = database.connect().await;
    client.batch_execute("CREATE TABLE n (a BIGINT PRIMARY KEY)").await.unwrap();
    let mut raw = RawClient::connect(database.addr).await;
    // Each character is one response: `1` is `ParseComplete`, `2` is `BindComplete`, `C` is `CommandComplete`
    // and `E` is `ErrorResponse`. `Z` is `ReadyForQuery`, followed by the transaction status.
    assert_eq!(raw.run(&["INSERT INTO n VALUES (1)", "INSERT INTO n VALUES (2)"]).await, "12C12CZI");
    assert_eq!(raw.run(&["INSERT INTO n VALUES (3)", "INSERT INTO n VALUES (1)"]).await, "12C12EZI");
    assert_eq!(
        raw.run(&["INSERT INTO n VALUES (4)", "SELECT absent", "INSERT INTO n VALUES (5)"]).await,
        "12CEZI"
    );
    assert_eq!(client.query("SELECT a FROM n", &[]).await.unwrap().len(), 2);
    assert_eq!(raw.run(&["INSERT INTO n VALUES (6)", "BEGIN"]).await, "12C12CZT");
    assert_eq!(client.query("SELECT a FROM n", &[]).await.unwrap().len(), 2, "it goes on after Sync");
    assert_eq!(raw.run(&["SELECT absent"]).await, "EZE");
    assert_eq!(raw.run(&["INSERT INTO n VALUES (7)"]).await, "EZE");
    assert_eq!(raw.run(&["COMMIT"]).await, "12CZI");
    assert_eq!(client.query("SELECT a FROM n", &[]).await.unwrap().len(), 2);
}

/// A low-level client. Unlike a driver, it lets a test choose exactly which protocol messages are sent.
struct RawClient(TcpStream);

impl RawClient {
    async fn connect(addr: SocketAddr) -> Self {
        use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
        use postgres_protocol::message::frontend;
        let mut raw = Self(TcpStream::connect(addr).await.unwrap());
        let mut out = BytesMut::new();
        frontend::startup_message([("user", "app"), ("database", "notes")], &mut out).unwrap();
        raw.0.write_all(&out).await.unwrap();
        let mut scram = ScramSha256::new(PASSWORD.as_bytes(), ChannelBinding::unsupported());
        loop {
            let (kind, body) = raw.message().await;
            out.clear();
            match (kind, body.first_chunk().map_or(0, |code| u32::from_be_bytes(*code))) {
                (b'R', 10) => {
                    frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), &mut out).unwrap()
                }
                (b'R', 11) => {
                    scram.update(&body[4..]).unwrap();
                    frontend::sasl_response(scram.message(), &mut out).unwrap();
                }
                (b'Z', _) => return raw,
                (b'E', _) => panic!("{}", String::from_utf8_lossy(&body)),
                _ => {}
            }
            raw.0.write_all(&out).await.unwrap();
        }
    }

    async fn message(&mut self) -> (u8, Vec<u8>) {
        let kind = self.0.read_u8().await.unwrap();
        let length = self.0.read_u32().await.unwrap();
        let mut body = vec![0; length as usize - 4];
        self.0.read_exact(&mut body).await.unwrap();
        (kind, body)
    }

    /// Sends `Parse`, `Bind` and `Execute` for each statement, then one `Sync`. Returns the type
    /// bytes of the responses.
    async fn run(&mut self, statements: &[&str]) -> String {
        use postgres_protocol::message::frontend;
        let mut out = BytesMut::new();
        for sql in statements {
            frontend::parse("", sql, [], &mut out).unwrap();
            let none = |_: (), _: &mut BytesMut| Ok(postgres_protocol::IsNull::Yes);
            let bound = frontend::bind("", "", [0_i16; 0], [(); 0], none, [0_i16; 0], &mut out);
            assert!(bound.is_ok());
            frontend::execute("", 0, &mut out).unwrap();
        }
        out.put_slice(b"S\0\0\0\x04");
        self.0.write_all(&out).await.unwrap();
        let mut letters = String::new();
        loop {
            let (kind, body) = self.message().await;
            letters.push(char::from(kind));
            if kind == b'Z' {
                letters.push(char::from(body[0]));
                return letters;
            }
        }
    }
}
