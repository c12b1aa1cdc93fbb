//! Acknowledged commits survive SIGKILL; uncommitted writes do not.

use super::Database;
use nix::sys::signal::Signal;
use std::collections::HashSet;
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio_postgres::types::Type;

const ROUNDS: usize = 5;
const WRITERS: usize = 4;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "runs with ./tests/run --all"]
async fn acknowledged_commits_survive_sigkill() {
    let mut database = Database::start(&[]);
    database
        .connect()
        .await
        .batch_execute("CREATE TABLE n (a BIGINT PRIMARY KEY, half BIGINT)")
        .await
        .unwrap();
    let next = Arc::new(AtomicI64::new(0));
    let acknowledged = Arc::new(Mutex::new(HashSet::new()));
    for round in 0..ROUNDS {
        let mut writers = Vec::new();
        for _ in 0..WRITERS {
            let mut client = database.connect().await;
            let next = Arc::clone(&next);
            let acknowledged = Arc::clone(&acknowledged);
            writers.push(tokio::spawn(async move {
                loop {
                    // Insert two rows per transaction to check atomicity.
                    let id = next.fetch_add(1, Ordering::Relaxed);
                    let write = async {
                        let transaction = client.transaction().await?;
                        for half in [0_i64, 1] {
                            let values = [(&(id * 2 + half) as _, Type::INT8), (&half as _, Type::INT8)];
                            transaction.execute_typed("INSERT INTO n VALUES ($1, $2)", &values).await?;
                        }
                        transaction.commit().await
                    };
                    match write.await {
                        Ok(()) => acknowledged.lock().unwrap().insert(id),
                        Err(_) => break,
                    };
                }
            }));
        }

        let min_commits = (round + 1) * 20;
        while acknowledged.lock().unwrap().len() < min_commits {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        database.program.signal(Signal::SIGKILL).unwrap();
        for writer in writers {
            writer.await.unwrap();
        }

        database.restart();
        let rows = database.connect().await.query("SELECT a FROM n", &[]).await.unwrap();
        let found: HashSet<i64> = rows.iter().map(|row| row.get(0)).collect();
        let acknowledged = acknowledged.lock().unwrap();
        for id in &*acknowledged {
            assert!(found.contains(&(id * 2)) && found.contains(&(id * 2 + 1)), "{id} is lost");
        }
        assert!(found.iter().all(|half| found.contains(&(half ^ 1))), "half a transaction");
        // The server may be killed after a commit but before acknowledging it. That can happen once per
        // writer in each round. `found` has two rows per commit.
        assert!(found.len() / 2 <= acknowledged.len() + (round + 1) * WRITERS);
    }
}
