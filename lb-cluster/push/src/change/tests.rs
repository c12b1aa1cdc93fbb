#![allow(clippy::unwrap_used)]
use super::node::{NodeFiles, with_common_keys};
use super::*;
use crate::merge::commands::{Commands, CommandsByList};
use crate::merge::tests::{lists, tree};

fn files(all: &[(&str, &str)]) -> Replacements {
    tree(all).into_iter().map(|(name, content)| (name, Some(content))).collect()
}

fn start() -> State {
    let tree = tree(&[(CONFIG, "a,b,c"), ("bans", "old"), ("site.pem", "1")]);
    let head = Push { files: tree.clone(), ..Push::default() };
    State { tree, unrecorded: head.clone(), head }
}

fn push(state: &State, record: Option<&State>, sent: &[(&str, &str)]) -> Change {
    push_copy(state, record, &[], sent)
}

fn push_copy(
    state: &State,
    record: Option<&State>,
    copied: &[(&str, &str)],
    sent: &[(&str, &str)],
) -> Change {
    let record = record.map(|seen| seen.head.clone());
    let checkout = Checkout { files: files(sent), record, copied: files(copied), commit_time: None };
    state.push(&lists(), checkout, &Installed::default(), |name| name == CONFIG)
}

fn store(state: &State, name: &str, content: &str) -> State {
    let installed = Installed { version: state.tree.clone(), files: files(&[(name, content)]) };
    state.store(&lists(), &installed, false).state
}

fn step(before: &State, after: &State) -> Step {
    Step {
        before: before.tree.clone(),
        tree: after.tree.clone(),
        head_before: before.head.clone(),
        head: after.head.clone(),
    }
}

#[test]
fn a_push_keeps_what_was_stored_and_is_idempotent() {
    let stored = store(&store(&start(), "bans", "old,stored"), "site.pem", "2");
    let sent = [(CONFIG, "a,B,c"), ("bans", "pushed"), ("site.pem", "1")];
    let change = push(&stored, None, &sent);
    assert!(change.conflicts.is_empty() && change.stale.is_empty());
    assert_eq!(change.state.tree, tree(&[(CONFIG, "a,B,c"), ("bans", "stored,pushed"), ("site.pem", "2")]));

    let again = push(&change.state, None, &sent).state;
    assert_eq!((again.tree, again.head), (change.state.tree, change.state.head));
}

#[test]
fn a_checkout_must_contain_hot_fixes_and_other_pushes() {
    let first = start();
    let fixed = State { tree: overlay(&first.tree, &files(&[(CONFIG, "A,b,c")])), ..first.clone() };
    assert!(push(&fixed, None, &[(CONFIG, "a,b,c")]).conflicts.contains(CONFIG));
    assert!(push(&fixed, None, &[(CONFIG, "A,b,C")]).conflicts.is_empty());

    let second = push(&first, Some(&first), &[(CONFIG, "a,b,c"), ("bans", "old,new")]).state;
    for record in [None, Some(&first)] {
        assert!(push(&second, record, &[(CONFIG, "a,b,C"), ("bans", "old")]).stale.contains("bans"));
        assert!(push(&second, record, &[(CONFIG, "a,b,C"), ("bans", "old,new")]).stale.is_empty());
    }
    assert!(push(&second, Some(&second), &[(CONFIG, "a,b,c"), ("bans", "old")]).stale.is_empty());
}

#[test]
fn only_a_first_push_without_a_record_may_not_remove_entries() {
    let first = start();
    let lifted = [("bans", "new")];
    assert!(push(&first, None, &lifted).unseen.contains("bans"));
    assert!(push(&store(&first, "bans", "old,stored"), None, &lifted).unseen.contains("bans"));
    assert!(push(&first, None, &[("bans", "new,old")]).unseen.is_empty());
    assert!(push(&first, Some(&first), &lifted).unseen.is_empty());

    let unchanged = push(&first, None, &[("bans", "old")]).state;
    assert!(push(&unchanged, None, &lifted).unseen.is_empty());
}

#[test]
fn an_older_commit_may_not_change_a_file() {
    let push_commit = |state: &State, commit_time: Option<u64>, config: &str| {
        let checkout =
            Checkout { files: files(&[(CONFIG, config)]), record: None, copied: files(&[]), commit_time };
        state.push(&lists(), checkout, &Installed::default(), |name| name == CONFIG)
    };
    let newer = push_commit(&start(), Some(20), "newer").state;
    let older = push_commit(&newer, Some(10), "older");
    assert!(older.superseded.contains(CONFIG));
    assert!(push_commit(&older.state, Some(15), "after a forced push").superseded.is_empty());

    for (time, config) in [(Some(10), "newer"), (Some(20), "edited"), (None, "without git")] {
        let change = push_commit(&newer, time, config);
        assert!(change.superseded.is_empty(), "{config}");
        assert_eq!(change.state.head.commit_time, Some(20), "{config}");
    }
}

#[test]
fn a_copy_of_the_installed_directory_pushes_only_its_own_changes() {
    let copied = [("bans", "lifted,mine"), ("site.pem", "2")];
    let source = store(&store(&start(), "bans", "lifted,mine"), "site.pem", "2");
    let later = store(&store(&source, "bans", "mine,old"), "site.pem", "3");
    let sent = [(CONFIG, "a,B,c"), ("bans", "lifted,new"), ("site.pem", "2")];
    let change = push_copy(&later, Some(&source), &copied, &sent);
    assert!(change.conflicts.is_empty() && change.stale.is_empty());
    let pushed = change.state;
    assert_eq!(pushed.tree, tree(&[(CONFIG, "a,B,c"), ("bans", "old,new"), ("site.pem", "3")]));

    // Other checkouts need not contain what the copy has taken from the node.
    assert_eq!(pushed.head.files, tree(&[(CONFIG, "a,B,c"), ("bans", "old,new"), ("site.pem", "1")]));

    let banned_again = store(&pushed, "bans", "old,new,mine");
    let again = push_copy(&banned_again, Some(&pushed), &sent[1..], &sent).state;
    assert_eq!((again.tree, again.head), (banned_again.tree, banned_again.head));
}

#[test]
fn a_rollback_keeps_the_stores_and_lets_the_push_apply_again() {
    let first = start();
    let sent = [(CONFIG, "a,B,c"), ("bans", "old,wrong")];
    let pushed = push(&first, Some(&first), &sent).state;
    let stored = store(&pushed, "bans", "old,wrong,stored");

    let undone = stored.roll_back(&lists(), &[step(&first, &pushed)]).unwrap().state;
    assert_eq!(undone.tree, overlay(&first.tree, &files(&[("bans", "old,stored")])));
    let again = push(&undone, Some(&pushed), &sent);
    assert!(again.stale.is_empty());
    assert_eq!(again.state.tree, overlay(&pushed.tree, &files(&[("bans", "old,stored,wrong")])));

    assert_eq!(stored.undo(&lists(), &step(&pushed, &stored)).state.tree, pushed.tree);
}

#[test]
fn a_node_loads_no_edit_and_loses_none() {
    let bans = |text: &str| tree(&[("bans", text)]);
    let before = NodeFiles { version: bans("a"), loaded: bans("a,loaded"), disk: bans("a,loaded,unloaded") };
    let (after, conflicts) = before.carry(&lists(), &bans("pushed,a"), &Writes::new(), &Replacements::new());
    assert!(conflicts.is_empty());
    assert_eq!(after.loaded, bans("pushed,a,loaded"));
    assert_eq!(after.disk, bans("pushed,a,loaded,unloaded"));

    let during_trial = NodeFiles { disk: bans("pushed,a,loaded,unloaded,late"), ..after.clone() };
    let restored = during_trial.restore(&lists(), &before, &after);
    assert_eq!((restored.loaded, restored.disk), (before.loaded, bans("a,loaded,unloaded,late")));
}

#[test]
fn only_a_key_that_is_in_force_everywhere_and_on_a_disk_is_recorded() {
    let bans = |text: &str| tree(&[("bans", text)]);
    let node =
        |loaded: &str, disk: &str| NodeFiles { version: bans("a"), loaded: bans(loaded), disk: bans(disk) };
    let commands = |keys: &[&str]| {
        let by_key = keys.iter().map(|key| ((*key).to_owned(), vec![None])).collect();
        CommandsByList::from([("bans".to_owned(), Commands { by_key })])
    };
    // The first node's reload has ended its command for `reloaded`.
    let nodes = [
        (node("a,all,one,reloaded", "a,all,one,reloaded,both,unloaded"), &commands(&["both", "command"])),
        (node("a,all", "a,all"), &commands(&["both", "command", "reloaded"])),
    ];
    assert_eq!(with_common_keys(&lists(), &bans("a"), &nodes), bans("a,all,reloaded,both"));
}
