#![allow(clippy::unwrap_used)]

use super::*;
use crate::record::{Effect, Loaded};
use crate::{Override, UNSET, Value};
use fastrand::Rng;
use std::collections::BTreeSet;

fn table() -> Table {
    let mut table = Table::default();
    table.set_members(vec![1, 2, 3]);
    table
}

fn key(number: u64) -> Key {
    Key::entry("banned.lst", &format!("{number:06}"))
}

/// Returns a command at the time `now`.
fn write(key: Key, value: Value, now: u64, deadline: Option<u64>) -> Event {
    let repeats = (value == Value::Absent).then_some(UNSET);
    let entry = Override { stamp: now * 1000, author: 1, is_local: false, deadline, repeats, value };
    Event::Write { key, entry, configured: UNSET, date: 0 }
}

fn ban(number: u64, now: u64) -> Event {
    write(key(number), Value::from_entries(vec![None]), now, None)
}

fn unban(number: u64, now: u64) -> Event {
    write(key(number), Value::Absent, now, None)
}

fn commit(table: &mut Table, now: u64, events: Vec<Event>) -> Result<(), Refusal> {
    table.commit(&Update { now, revision: None, events })
}

/// Commits up to `count` commands, timers and edits for 5000 keys, and lets up to ten seconds pass.
fn update_randomly(table: &mut Table, random: &mut Rng, now: &mut u64, count: usize) {
    *now += random.u64(1..10_000);
    let mut events = Vec::new();
    for _ in 0..random.usize(..=count) {
        let number = random.u64(..5000);
        let member = random.u64(1..=3);
        let digest = random.u64(1..=2);
        let loaded = Loaded {
            member,
            previous: UNSET,
            previous_at: None,
            digest,
            source: 2,
            date: *now * 1000,
            effect: Effect::Edit,
        };
        events.push(match random.u8(..5) {
            0 => unban(number, *now),
            1 => write(key(number), Value::from_entries(vec![None]), *now, Some(*now + 60_000)),
            2 => Event::Load { key: key(number), loaded },
            _ => ban(number, *now),
        });
    }
    commit(table, *now, events).unwrap();
}

fn decoded(table: &Table) -> Table {
    postcard::from_bytes(&postcard::to_allocvec(table).unwrap()).unwrap()
}

#[test]
fn the_size_is_that_of_the_bans_in_force() {
    const BAN_COUNT: u64 = 100_000;
    const IN_FORCE: u64 = 500;
    const BATCH_LENGTH: u64 = 100;

    let mut table = table();
    let mut now = 1_800_000_000_000;
    for first in (0..BAN_COUNT).step_by(BATCH_LENGTH as usize) {
        now += 1000;
        let numbers = first..first + BATCH_LENGTH;
        let unbans = numbers.clone().filter_map(|number| number.checked_sub(IN_FORCE));
        let events = numbers.map(|number| ban(number, now)).chain(unbans.map(|number| unban(number, now)));
        commit(&mut table, now, events.collect()).unwrap();
        assert!(table.keys().count() <= IN_FORCE as usize + MAX_IDLE_RECORDS + BATCH_LENGTH as usize);
    }

    let in_force = Vec::from_iter((BAN_COUNT - IN_FORCE..BAN_COUNT).map(key));
    let size: usize = in_force.iter().map(|key| encoded_size(key, table.get(key).unwrap())).sum();
    assert_eq!(table.count(), in_force.len());
    assert_eq!(table.size(), size);

    commit(&mut table, now + IDLE_LIFETIME, Vec::new()).unwrap();
    assert!(table.keys().eq(&in_force));
    assert!(postcard::to_allocvec(&table).unwrap().len() < size + 32);
}

#[test]
fn differences_are_those_of_a_naive_comparison() {
    let mut random = Rng::with_seed(1);
    let mut table = table();
    let mut now = 0;
    while table.keys().count() < 3000 {
        update_randomly(&mut table, &mut random, &mut now, 1000);
    }

    for round in 0..100 {
        // A copy shares memory with the table, and a decoded one does not.
        let earlier = if round % 10 == 0 { decoded(&table) } else { table.clone() };
        for _ in 0..random.u8(..4) {
            let count = random.choice([1, 10, 500]).unwrap();
            update_randomly(&mut table, &mut random, &mut now, count);
        }

        let keys = BTreeSet::from_iter(earlier.keys().chain(table.keys()));
        let differing = keys.into_iter().filter(|key| earlier.get(key) != table.get(key));
        let expected: Vec<Key> = differing.cloned().collect();
        assert_eq!(earlier.differences(&table), expected, "round {round}");
        assert_eq!(table.differences(&earlier), expected, "round {round}");
    }
}

#[test]
fn a_full_table_refuses_additions_and_accepts_deletions() {
    let add = |number: u64, size: usize| {
        write(key(number), Value::from_entries(vec![Some("x".repeat(size))]), 1, None)
    };
    let mut table = table();
    let mut count = 0;
    for size in [1 << 20, 1 << 13, 1] {
        while commit(&mut table, 1, vec![add(count, size)]).is_ok() {
            count += 1;
        }
    }
    assert!((MAX_TABLE_SIZE - 100..=MAX_TABLE_SIZE).contains(&table.size()));

    let full = table.clone();
    assert_eq!(commit(&mut table, 2, vec![add(count, 100)]), Err(Refusal::Full));
    assert!(table == full);

    assert_eq!(commit(&mut table, 3, vec![unban(0, 3)]), Ok(()));
    assert_eq!(commit(&mut table, 4, vec![add(count, 100)]), Ok(()));
}

#[test]
fn a_decoded_table_is_equal_and_has_the_same_indexes() {
    let mut random = Rng::with_seed(2);
    let mut table = table();
    let mut now = 0;
    for _ in 0..30 {
        assert!(decoded(&table) == table);
        update_randomly(&mut table, &mut random, &mut now, 100);
    }
    assert!(!table.timed.is_empty() && !table.idle.is_empty());

    let from_json: Table = serde_json::from_slice(&serde_json::to_vec(&table).unwrap()).unwrap();
    assert!(from_json == table);
}

#[test]
fn an_earlier_start_with_the_same_value_does_not_backdate_an_edit() {
    let removal = |member, previous_at, date| Event::Load {
        key: key(1),
        loaded: Loaded {
            member,
            previous: 2,
            previous_at,
            digest: UNSET,
            source: 3,
            date,
            effect: Effect::Edit,
        },
    };
    let mut table = table();
    commit(&mut table, 1, vec![removal(1, Some(200), 300), removal(2, None, 100)]).unwrap();
    assert_eq!(table.get(&key(1)).unwrap().date_on(1), 300);
}
