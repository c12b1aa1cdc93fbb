#![allow(clippy::unwrap_used)]

use super::{Contents, Directory, Error, FILE, Fact, Store, Write, Writer};
use crate::events::Events;
use lb_harness::wait;
use std::fs;
use std::path::Path;
use std::process::Command;

fn open(path: &Path) -> Result<Contents, Error> {
    Store::open(&Directory::open(path)?).map(|(_, contents)| contents)
}

/// Populates a data directory with a vote and log entries, and returns its contents.
fn written(path: &Path) -> Contents {
    let (store, _) = Store::open(&Directory::open(path).unwrap()).unwrap();
    for index in 1..=40 {
        let entry = vec![u8::try_from(index).unwrap(); 300];
        store.commit(&[Write::Append(index, entry), Write::Note(Fact::Committed, vec![3])]).unwrap();
    }
    store.commit(&[Write::Set(Fact::Vote, b"term 7 for node 2".to_vec())]).unwrap();
    store.commit(&[Write::Purge(5), Write::Truncate(31), Write::Set(Fact::Purged, vec![5])]).unwrap();
    drop(store);
    open(path).unwrap()
}

#[test]
fn writes_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let contents = written(dir.path());
    assert_eq!(contents.fact(Fact::Vote), Some(&b"term 7 for node 2"[..]));
    assert_eq!(contents.log.keys().copied().collect::<Vec<_>>(), (6..=30).collect::<Vec<_>>());
    assert_eq!(contents.log[&30], [30; 300]);
}

#[test]
fn node_id_is_stable_and_unique_per_directory() {
    let one = tempfile::tempdir().unwrap();
    let two = tempfile::tempdir().unwrap();
    let id = |path: &Path| open(path).unwrap().fact(Fact::Node).unwrap().to_vec();
    assert_eq!(id(one.path()), id(one.path()));
    assert_ne!(id(one.path()), id(two.path()));
}

#[test]
fn data_directory_lock_is_exclusive() {
    let dir = tempfile::tempdir().unwrap();
    let held = Directory::open(dir.path()).unwrap();
    assert!(matches!(Directory::open(dir.path()), Err(Error::Locked { .. })));
    drop(held);
    Directory::open(dir.path()).unwrap();
}

#[test]
fn opening_waits_until_the_previous_owner_has_closed_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(&Directory::open(dir.path()).unwrap()).unwrap();
    std::thread::spawn(move || {
        std::thread::sleep(std::time::Duration::from_millis(200));
        drop(store);
    });
    open(dir.path()).unwrap();
}

#[test]
fn disk_space_is_preallocated() {
    use std::os::unix::fs::MetadataExt;
    let dir = tempfile::tempdir().unwrap();
    written(dir.path());
    let reserved = fs::metadata(dir.path().join(FILE)).unwrap().blocks() * 512;
    assert!(reserved >= super::backend::MIN_RESERVED_BYTES, "{reserved}");
}

/// After any single bit flip, opening the database file either fails or yields the same contents. It must
/// never silently roll back to the previous database transaction.
#[test]
#[ignore = "runs with ./tests/run --all"]
fn bit_flip_is_detected_or_harmless() {
    let dir = tempfile::tempdir().unwrap();
    let contents = written(dir.path());
    let file = dir.path().join(FILE);
    let intact = fs::read(&file).unwrap();
    let live = intact.len() - intact.iter().rev().take_while(|byte| **byte == 0).count();
    let mut refused = 0;
    // Flip a bit at many offsets in the file header, and at fewer offsets in the rest of the written data.
    for offset in (0..400).step_by(3).chain([9]).chain((400..live).step_by(997)) {
        let mut bytes = intact.clone();
        bytes[offset] ^= 1 << (offset % 8);
        fs::write(&file, &bytes).unwrap();
        match open(dir.path()) {
            Ok(found) => assert_eq!(found, contents, "byte {offset}"),
            Err(Error::Damaged { .. }) => refused += 1,
            Err(error) => panic!("byte {offset}: {error}"),
        }
    }
    assert!(refused > 110, "{refused}");
}

#[test]
fn corrupted_vote_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    let contents = written(dir.path());
    let file = dir.path().join(FILE);
    let intact = fs::read(&file).unwrap();
    let vote = contents.fact(Fact::Vote).unwrap();
    let mut detected = 0;
    for offset in (0..intact.len() - vote.len()).filter(|offset| intact[*offset..].starts_with(vote)) {
        let mut bytes = intact.clone();
        bytes[offset] ^= 0x20;
        fs::write(&file, &bytes).unwrap();
        if matches!(open(dir.path()), Err(Error::Damaged { .. })) {
            detected += 1;
        }
    }
    // The file contains the current Raft vote and stale copies of it in unused pages. Corrupting a stale copy
    // is harmless, so exactly one of the corruptions must be detected.
    assert_eq!(detected, 1);
}

#[test]
fn flipped_commit_slot_bit_is_detected() {
    let dir = tempfile::tempdir().unwrap();
    written(dir.path());
    let file = dir.path().join(FILE);
    let mut bytes = fs::read(&file).unwrap();
    bytes[9] ^= 1;
    fs::write(&file, &bytes).unwrap();
    let error = open(dir.path()).unwrap_err().to_string();
    assert!(error.contains("header checksum mismatch"), "{error}");
    assert!(error.contains("does not start"), "{error}");
}

#[test]
fn truncated_or_foreign_file_is_rejected() {
    for bytes in [&b"short"[..], &[7; 8192][..]] {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), bytes).unwrap();
        assert!(matches!(open(dir.path()), Err(Error::Damaged { .. })));
    }
    let dir = tempfile::tempdir().unwrap();
    written(dir.path());
    let file = fs::OpenOptions::new().write(true).open(dir.path().join(FILE)).unwrap();
    file.set_len(file.metadata().unwrap().len() / 2).unwrap();
    assert!(open(dir.path()).is_err());
}

#[test]
fn a_log_with_a_gap_and_a_later_format_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(&Directory::open(dir.path()).unwrap()).unwrap();
    store.commit(&[Write::Append(1, vec![]), Write::Append(3, vec![])]).unwrap();
    drop(store);
    let error = open(dir.path()).unwrap_err().to_string();
    assert!(error.contains("missing log entries"), "{error}");

    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(&Directory::open(dir.path()).unwrap()).unwrap();
    store.commit(&[Write::Set(Fact::Format, vec![2])]).unwrap();
    drop(store);
    assert!(matches!(open(dir.path()), Err(Error::Format { found: 2, .. })));
}

#[tokio::test]
async fn writer_preserves_order_and_exits_with_last_handle() {
    let dir = tempfile::tempdir().unwrap();
    let directory = Directory::open(dir.path()).unwrap();
    let (store, _) = Store::open(&directory).unwrap();
    let writer = Writer::start(store, Events::default()).unwrap();
    for index in 1..=500u64 {
        writer.write(vec![Write::Append(index, index.to_le_bytes().to_vec())], Box::new(|_| {})).await;
    }
    writer.flush(vec![Write::Truncate(400)]).await.unwrap();
    assert_eq!(writer.stalled(), std::time::Duration::ZERO);
    writer.flush(vec![Write::Set(Fact::Vote, vec![1])]).await.unwrap();
    drop(writer);
    drop(directory);
    // Opening waits until the writer thread has closed the file.
    let contents = open(dir.path()).unwrap();
    assert_eq!(contents.log.len(), 399);
}

#[tokio::test]
async fn file_shrinks_after_a_purge_and_keeps_its_values() {
    use std::os::unix::fs::MetadataExt;
    let dir = tempfile::tempdir().unwrap();
    let (store, _) = Store::open(&Directory::open(dir.path()).unwrap()).unwrap();
    let writer = Writer::start(store, Events::default()).unwrap();
    let burst = (1..=300).map(|index| Write::Append(index, vec![1; 60 << 10])).collect();
    writer.flush(burst).await.unwrap();
    writer
        .flush(vec![Write::Set(Fact::Vote, vec![7]), Write::Set(Fact::Snapshot, vec![2; 100])])
        .await
        .unwrap();
    assert!(!writer.usage().can_shrink);

    writer.flush(vec![Write::Purge(299)]).await.unwrap();
    assert_eq!(writer.usage().snapshot_and_log, 100 + (60 << 10));
    writer.shrink(std::time::Duration::MAX);
    writer.flush(Vec::new()).await.unwrap();
    let file = fs::metadata(dir.path().join(FILE)).unwrap();
    assert!(file.len() < 4 << 20, "{}", file.len());
    assert!(file.blocks() * 512 < 2 * super::backend::MIN_RESERVED_BYTES, "{}", file.blocks());

    writer.flush(vec![Write::Append(301, vec![3])]).await.unwrap();
    drop(writer);
    let contents = open(dir.path()).unwrap();
    assert_eq!(contents.fact(Fact::Vote), Some(&[7_u8][..]));
    assert_eq!(contents.fact(Fact::Snapshot), Some(&[2_u8; 100][..]));
    assert_eq!(Vec::from_iter(contents.log), [(300, vec![1; 60 << 10]), (301, vec![3])]);
}

/// Uses a full 20 MB tmpfs. Skipped if this process may not mount one.
#[tokio::test]
async fn write_waits_for_space_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mount_point = dir.path().to_str().unwrap();
    let run = |words: &[&str]| {
        Command::new(words[0]).args(&words[1..]).output().is_ok_and(|done| done.status.success())
    };
    if !run(&["mount", "-t", "tmpfs", "-o", "size=20m", "tmpfs", mount_point]) {
        return lb_harness::skip::because("cannot mount a file system");
    }
    let data = dir.path().join("data");
    let (store, _) = Store::open(&Directory::open(&data).unwrap()).unwrap();
    let filler = dir.path().join("filler");
    assert!(fs::write(&filler, vec![0; 20 << 20]).is_err(), "the file system is full");
    let events = Events::default();
    let writer = Writer::start(store, events.clone()).unwrap();
    let write = (0..5_000).map(|index| Write::Append(index, vec![1; 4096])).collect();
    let flush = writer.flush(write);
    let free_space = async {
        // Blocking is harmless here, because `join!` has already polled `flush`, which queued the write.
        wait::until("the full disk is reported", || {
            events.list().iter().any(|event| event.text.contains("until space is available"))
        });
        fs::remove_file(&filler).unwrap();
        assert!(run(&["mount", "-o", "remount,size=200m", mount_point]));
    };
    let (flushed, ()) = tokio::join!(flush, free_space);
    drop(writer);
    let contents = open(&data);
    wait::until("the file system is unmounted", || run(&["umount", mount_point]));
    flushed.unwrap();
    assert_eq!(contents.unwrap().log.len(), 5_000);
}

/// When the disk (a 24 MB tmpfs) fills up, new Raft proposals are rejected early enough that Raft votes can
/// still be stored.
#[tokio::test]
#[ignore = "runs with ./tests/run --all"]
async fn votes_can_be_stored_on_a_full_disk() {
    let dir = tempfile::tempdir().unwrap();
    let mount_point = dir.path().to_str().unwrap();
    let run = |words: &[&str]| {
        Command::new(words[0]).args(&words[1..]).output().is_ok_and(|done| done.status.success())
    };
    if !run(&["mount", "-t", "tmpfs", "-o", "size=24m", "tmpfs", mount_point]) {
        return lb_harness::skip::because("cannot mount a file system");
    }
    let directory = Directory::open(&dir.path().join("data")).unwrap();
    let (store, _) = Store::open(&directory).unwrap();
    let filler = dir.path().join("filler");
    assert!(fs::write(&filler, vec![0; 24 << 20]).is_err(), "the file system is full");
    let events = Events::default();
    let writer = Writer::start(store, events.clone()).unwrap();
    let mut index = 0;
    while writer.has_room() {
        writer.flush(vec![Write::Append(index, vec![1; 32 << 10])]).await.unwrap();
        index += 1;
    }
    assert!((20..400).contains(&index), "{index} entries of 32 KiB");
    for vote in 0..1000_u32 {
        writer.flush(vec![Write::Set(Fact::Vote, vote.to_le_bytes().to_vec())]).await.unwrap();
    }
    assert!(!writer.has_room());
    fs::remove_file(&filler).unwrap();
    assert!(run(&["mount", "-o", "remount,size=200m", mount_point]));
    wait::until("the free space is reported", || writer.has_room() && events.list().len() >= 2);
    let logged: Vec<_> = events.list().iter().map(|event| event.text.clone()).collect();
    assert_eq!(logged.len(), 2, "{logged:?}");
    drop((writer, directory));
    // Retry the unmount, because the store's writer thread may keep the database file open briefly.
    wait::until("the file system is unmounted", || run(&["umount", mount_point]));
}
