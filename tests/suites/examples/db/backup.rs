//! Backup and restore while the server is running, and compatibility with files from earlier
//! versions.

use super::{Database, EXIT_TIMEOUT, PASSWORD, connect, launch};
use lb_harness::loopback;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Output};
use tokio_postgres::SimpleQueryMessage;

/// Has a directory for each release, with its database and the rows that it showed to `psql`.
const RECORDED: &str = concat!(env!("LB_ROOT"), "/tests/suites/formats/recorded");

fn copy(database: &Database, flag: &str, file: &Path) -> Output {
    let mut command = Command::new(crate::built("lb-example-db"));
    command.arg("--file").arg(database.dir.path().join("test.db")).arg(flag).arg(file).output().unwrap()
}

#[tokio::test]
async fn restore_replaces_the_database_with_the_backup() {
    let mut database = Database::start(&[]);
    let client = database.connect().await;
    let count = async || client.query("SELECT a FROM n", &[]).await.unwrap().len();
    client.batch_execute("CREATE TABLE n (a BIGINT); INSERT INTO n VALUES (1), (2)").await.unwrap();
    let file = database.dir.path().join("backup");
    for _ in 0..2 {
        let taken = copy(&database, "--backup", &file);
        assert!(taken.status.success(), "{taken:?}");
    }
    for name in ["backup", "test.db", "test.db-wal"] {
        assert_eq!(database.dir.path().join(name).metadata().unwrap().mode() & 0o777, 0o600, "{name}");
    }
    client.batch_execute("DELETE FROM n; CREATE TABLE later (a BIGINT)").await.unwrap();
    assert_eq!(count().await, 0);
    let restored = copy(&database, "--restore", &file);
    assert!(restored.status.success(), "{restored:?}");
    assert_eq!(count().await, 2, "clients that are connected see it");
    assert_eq!(super::code(&client.query("SELECT a FROM later", &[]).await.unwrap_err()), "42P01");

    // Restoring from an invalid, unrelated or missing file changes nothing.
    fs::write(&file, "no database, but a text that is long enough to be taken for a header".repeat(20))
        .unwrap();
    let empty = database.dir.path().join("empty");
    fs::write(&empty, "").unwrap();
    let unrelated = database.dir.path().join("unrelated");
    rusqlite::Connection::open(&unrelated).unwrap().execute_batch("CREATE TABLE n (other TEXT)").unwrap();
    for wrong in [file, empty, unrelated, database.dir.path().join("absent")] {
        let refused = copy(&database, "--restore", &wrong);
        assert_eq!(refused.status.code(), Some(1), "{refused:?}");
        assert!(!refused.stderr.is_empty());
    }
    client.batch_execute("INSERT INTO n VALUES (3)").await.unwrap();
    drop(client);
    database.program.stop();
    database.restart();
    assert_eq!(database.connect().await.query("SELECT a FROM n", &[]).await.unwrap().len(), 3);
}

#[tokio::test]
async fn the_file_of_every_release_opens() {
    let formats: Vec<_> = fs::read_dir(RECORDED).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(!formats.is_empty());
    // Formats 9 and 10 are no releases, and have no database.
    for format in formats.into_iter().filter(|format| !format.ends_with("9") && !format.ends_with("10")) {
        let folder = tempfile::tempdir().unwrap();
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(format.join("database.tar.gz")).current_dir(&folder);
        assert!(tar.status().unwrap().success());

        let addr = loopback::free_port().unwrap();
        let mut program = launch(addr, folder.path(), &[]);
        let client = connect(addr, "app", PASSWORD).await.unwrap();
        let mut rows = Vec::new();
        for message in client.simple_query("SELECT * FROM notes ORDER BY id").await.unwrap() {
            if let SimpleQueryMessage::Row(row) = message {
                let values: Vec<_> = (0..row.len()).map(|index| row.get(index).unwrap_or_default()).collect();
                rows.push(values.join("|"));
            }
        }
        let recorded = fs::read_to_string(format.join("database.txt")).unwrap();
        assert_eq!(rows.join("\n"), recorded.trim_end(), "{}", format.display());

        client.batch_execute("UPDATE notes SET title = 'changed'").await.unwrap();
        drop(client);
        program.stop();
        program.wait(EXIT_TIMEOUT).unwrap();
    }
}
