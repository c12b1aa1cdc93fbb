#![allow(clippy::unwrap_used)]

use super::*;

/// Nodes that have one frontend each, whose hash is a small number.
struct Nodes {
    ledgers: Vec<Ledger>,
    down: Option<usize>,
    started: Instant,
}

fn id(index: usize) -> NodeId {
    NodeId(u64::try_from(index).unwrap())
}

fn site(hash: u64) -> Hashes {
    [("frontend site".to_owned(), hash)].into()
}

impl Nodes {
    fn new(hashes: &[u64]) -> Self {
        let ledgers = hashes.iter().map(|_| Ledger::default()).collect();
        let mut nodes = Self { ledgers, down: None, started: Instant::now() };
        for (ledger, hash) in nodes.ledgers.iter_mut().zip(hashes) {
            ledger.load(&site(*hash), Cause::Start);
        }
        for index in 0..hashes.len() {
            nodes.report(index, false);
        }
        nodes
    }

    /// Exchanges the sections of node `from` with those of each running peer.
    fn report(&mut self, from: usize, is_prompt: bool) {
        let peers: Vec<usize> = (0..self.ledgers.len()).filter(|index| *index != from).collect();
        let reached: Vec<usize> = peers.iter().copied().filter(|index| Some(*index) != self.down).collect();
        for &to in &reached {
            let request = self.ledgers[from].section_states();
            self.ledgers[to].compare(id(from), &request, is_prompt);
            let response = self.ledgers[to].section_states();
            self.ledgers[from].compare(id(to), &response, false);
        }
        self.ledgers[from].end_round(&peers.into_iter().map(id).collect(), !reached.is_empty());
        self.wait(Duration::ZERO);
    }

    fn load(&mut self, index: usize, hashes: &Hashes, cause: Cause) {
        let has_changed = self.ledgers[index].load(hashes, cause);
        self.report(index, has_changed);
    }

    fn reload(&mut self, index: usize, hash: u64) {
        self.load(index, &site(hash), Cause::Reload);
    }

    /// Restarts a node from its stored ledger.
    fn start(&mut self, index: usize, hash: u64) {
        let stored = serde_json::to_vec(&self.ledgers[index]).unwrap();
        self.ledgers[index] = serde_json::from_slice(&stored).unwrap();
        self.down.take_if(|down| *down == index);
        self.load(index, &site(hash), Cause::Start);
    }

    fn wait(&mut self, time: Duration) {
        for ledger in &mut self.ledgers {
            ledger.expire(self.started + time);
        }
    }

    fn outdated(&self, holder: usize) -> Vec<usize> {
        let is_outdated = |index: &usize| self.ledgers[*index].lag_summary().is_outdated(|| Some(id(holder)));
        (0..self.ledgers.len()).filter(is_outdated).collect()
    }
}

const NONE: [usize; 0] = [];

#[test]
fn missed_change_counts_until_the_node_has_it() {
    let mut pair = Nodes::new(&[1, 1]);
    pair.down = Some(0);
    pair.reload(1, 2);
    pair.reload(1, 3);
    pair.start(0, 1);
    assert_eq!([pair.outdated(0), pair.outdated(1)], [[0], [0]], "whoever holds the VIPs");
    pair.reload(0, 1);
    pair.wait(2 * MAX_UNCERTAIN_LAG);
    assert_eq!(pair.outdated(1), [0], "after a reload and a long time");
    pair.down = Some(1);
    pair.start(0, 1);
    assert_eq!(pair.outdated(1), [0], "after a restart without the peer");
    pair.start(1, 3);
    pair.reload(0, 2);
    assert_eq!(pair.outdated(1), [0], "with only the first change");
    pair.reload(0, 3);
    assert_eq!([pair.outdated(0), pair.outdated(1)], [NONE; 2]);
}

#[test]
fn rolling_distribution_never_outdates_the_holder() {
    for (before, after) in [([1, 1, 1], [2, 2, 2]), ([1, 2, 3], [4, 5, 6])] {
        for holder in 0..3 {
            let mut nodes = Nodes::new(&before);
            for (index, hash) in after.into_iter().enumerate() {
                nodes.reload(index, hash);
                let waiting: Vec<usize> = if holder <= index { (index + 1..3).collect() } else { Vec::new() };
                assert_eq!(nodes.outdated(holder), waiting, "{before:?} {holder} {index}");
            }
        }
    }
}

#[test]
fn change_for_one_node_is_accepted_but_a_skipped_node_is_not() {
    let mut nodes = Nodes::new(&[1, 1, 1]);
    nodes.reload(2, 2);
    assert_eq!((nodes.outdated(0), nodes.outdated(2)), (vec![], vec![0, 1]));
    nodes.reload(1, 1);
    assert_eq!(nodes.outdated(2), NONE, "after a reload of either node with the old content");

    let mut nodes = Nodes::new(&[1, 1]);
    nodes.reload(1, 2);
    nodes.wait(ROLLOUT_TIME);
    assert_eq!(nodes.outdated(1), NONE);

    let mut nodes = Nodes::new(&[1, 1, 1]);
    nodes.reload(1, 2);
    nodes.reload(2, 2);
    nodes.wait(ROLLOUT_TIME);
    assert_eq!(nodes.outdated(0), [0]);
}

#[test]
fn files_that_differ_per_node_lag_only_after_a_change() {
    let mut pair = Nodes::new(&[1, 2]);
    pair.start(0, 1);
    assert_eq!([pair.outdated(0), pair.outdated(1)], [NONE; 2]);
    // A change that was taken back, and several changes that one edit makes up for.
    for (changes, own) in [([3, 2], 1), ([4, 5], 6)] {
        pair.down = Some(0);
        for hash in changes {
            pair.reload(1, hash);
        }
        pair.start(0, own);
        assert_eq!([pair.outdated(0), pair.outdated(1)], [NONE; 2], "{changes:?}");
    }
    let remedies: [fn(&mut Nodes); 2] = [|pair| pair.reload(0, 6), |pair| pair.wait(MAX_UNCERTAIN_LAG)];
    for (hash, remedy) in (7..).zip(remedies) {
        pair.down = Some(0);
        pair.reload(1, hash);
        pair.start(0, 6);
        pair.wait(ROLLOUT_TIME);
        assert_eq!(pair.outdated(1), [0]);
        remedy(&mut pair);
        assert_eq!(pair.outdated(1), NONE);
    }
}

#[test]
fn edit_of_another_file_does_not_make_up_for_a_missed_change() {
    let mut pair = Nodes::new(&[1, 1]);
    pair.down = Some(0);
    pair.reload(1, 2);
    pair.start(0, 1);
    let mut hashes = site(1);
    hashes.insert("banned.lst".to_owned(), 9);
    pair.load(0, &hashes, Cause::Reload);
    assert_eq!(pair.ledgers[0].lag_summary().sections, ["frontend site"]);
    assert_eq!(pair.outdated(1), [0]);
}

#[test]
fn new_node_is_outdated_only_with_replaced_content() {
    for (hash, expected) in [(1, vec![0]), (2, vec![]), (9, vec![])] {
        let mut pair = Nodes::new(&[1, 1]);
        pair.down = Some(0);
        pair.reload(1, 2);
        pair.ledgers[0] = Ledger::default();
        pair.start(0, hash);
        assert_eq!(pair.outdated(1), expected, "{hash}");
    }
}

#[test]
fn installing_an_accepted_version_does_not_outdo_a_later_edit() {
    let mut pair = Nodes::new(&[1, 1]);
    pair.reload(1, 2);
    pair.reload(0, 2);
    pair.load(0, &site(1), Cause::CatchUp);
    assert_eq!([pair.outdated(0), pair.outdated(1)], [[0], [0]]);
}

#[test]
fn removed_member_and_absent_sections_are_forgotten() {
    let mut pair = Nodes::new(&[1, 1]);
    pair.down = Some(0);
    pair.reload(1, 2);
    pair.start(0, 1);
    assert!(pair.ledgers[0].end_round(&BTreeSet::new(), false));
    assert_eq!(pair.outdated(1), NONE);
    let many: Hashes = (0..2 * MAX_ABSENT_SECTIONS).map(|number| (format!("backend {number}"), 1)).collect();
    pair.load(1, &many, Cause::Reload);
    pair.reload(1, 2);
    assert!(pair.ledgers.iter().all(|ledger| ledger.sections.len() == MAX_ABSENT_SECTIONS + 1));
}

#[test]
fn renewal_on_one_node_is_accepted_only_by_a_reload() {
    let certificate = |hash| Hashes::from([("certificate site.pem".to_owned(), hash)]);
    let mut pair = Nodes::new(&[1, 1]);
    for index in 0..2 {
        pair.load(index, &certificate(1), Cause::Reload);
    }
    pair.load(1, &certificate(2), Cause::Reload);
    pair.wait(2 * MAX_UNCERTAIN_LAG);
    assert_eq!(pair.outdated(1), [0]);
    assert_eq!(pair.outdated(0), NONE, "as the holder");
    pair.load(0, &certificate(1), Cause::Reload);
    assert_eq!(pair.outdated(1), NONE);

    // Each node has its own certificate from now on.
    pair.load(1, &certificate(3), Cause::Reload);
    pair.wait(ROLLOUT_TIME);
    assert_eq!(pair.outdated(1), NONE);
}
