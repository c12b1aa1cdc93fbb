//! Tests with third-party clients. Each test is skipped, with a message, if its client is not
//! installed.

use super::{Database, PASSWORD};
use lb_harness::debian;
use lb_harness::{Launch, loopback, wait};
use std::path::PathBuf;
use std::process::{Command, Output};

fn run(database: &Database, program: PathBuf, arguments: &[&str]) -> Output {
    Command::new(program)
        .args(["-h", &database.addr.ip().to_string(), "-p", &database.addr.port().to_string(), "-U", "app"])
        .args(arguments)
        .env("PGPASSWORD", PASSWORD)
        .output()
        .unwrap()
}

#[test]
fn psql_works() {
    let Some(psql) = debian::PSQL.require() else { return };
    let database = Database::start(&[]);
    let script = "CREATE TABLE n (a BIGINT, b TEXT); INSERT INTO n VALUES (1, 'one'), (2, NULL); SELECT a, b FROM n ORDER BY a; DELETE FROM n WHERE a = 1";
    let output = run(&database, psql.clone(), &["-X", "-v", "ON_ERROR_STOP=1", "-A", "notes", "-c", script]);
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(stdout, "CREATE TABLE\nINSERT 0 2\na|b\n1|one\n2|\n(2 rows)\nDELETE 1\n", "{stderr}");

    let script = [
        "-c",
        "BEGIN",
        "-c",
        "SELECT oops",
        "-c",
        "SELECT 1",
        "-c",
        "ROLLBACK",
        "-c",
        "SELECT count(*) FROM n",
    ];
    let arguments: Vec<_> =
        ["-X", "-At", "-v", "VERBOSITY=verbose", "notes"].into_iter().chain(script).collect();
    let output = run(&database, psql, &arguments);
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(stdout, "BEGIN\nROLLBACK\n1\n", "{stderr}");
    assert!(stderr.contains("ERROR:  42703: no such column: oops"), "{stderr}");
    assert!(stderr.contains("LINE 1: SELECT oops"), "the place is shown: {stderr}");
    assert!(stderr.contains("ERROR:  25P02:"), "{stderr}");
}

#[test]
fn pg_isready_reports_up_then_down() {
    let Some(pg_isready) = debian::PG_ISREADY.require() else { return };
    let mut database = Database::start(&[]);
    assert_eq!(run(&database, pg_isready.clone(), &[]).status.code(), Some(0));
    database.program.stop();
    assert_eq!(run(&database, pg_isready, &[]).status.code(), Some(2));
}

#[test]
fn haproxy_pgsql_check_reports_up_then_down() {
    let Some(haproxy) = debian::HAPROXY.require() else { return };
    let mut database = Database::start(&[]);
    let front = loopback::free_port().unwrap();
    let config = format!(
        "global
            stats socket unix@cli.sock level admin
        defaults
            mode tcp
            timeout client 5s
            timeout server 5s
            timeout connect 1s
        listen db
            bind {front}
            option pgsql-check user app
            server db1 {} check inter 50ms rise 1 fall 1\n",
        database.addr
    );
    let proxy = Launch::new(haproxy).config(&config).listening_on(front).start().unwrap();
    let status = || {
        use std::io::{Read as _, Write as _};
        let mut cli = std::os::unix::net::UnixStream::connect(proxy.dir().join("cli.sock")).unwrap();
        cli.write_all(b"show stat\n").unwrap();
        let mut answer = String::new();
        cli.read_to_string(&mut answer).unwrap();
        answer.lines().find(|line| line.starts_with("db,db1,")).unwrap().to_owned()
    };
    wait::until("the server is up after a successful check", || {
        let row = status();
        row.contains(",UP,") && row.contains("L7OK")
    });
    database.program.stop();
    wait::for_text(",DOWN,", status);
}

#[test]
fn an_empty_password_is_refused() {
    let folder = tempfile::tempdir().unwrap();
    let mut server = std::process::Command::new(crate::built("lb-example-db"));
    let output =
        server.args(["--listen", "none"]).env("DB_PASSWORD", "").current_dir(&folder).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "lb-example-db: DB_PASSWORD is empty\n");
}
