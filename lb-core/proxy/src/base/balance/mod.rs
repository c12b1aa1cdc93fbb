//! The data structures and options of the balancing algorithms. They identify a server by its index, and store no other
//! state of it.

pub(crate) mod bitset;
pub(crate) mod classes;
pub(crate) mod map;
pub(crate) mod ring;
pub(crate) mod schedule;
pub(crate) mod uri;

/// A server that is eligible for selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Member {
    /// The value by which the algorithm sorts its members, before their index.
    pub(crate) order: u32,
    pub(crate) index: u32,
    /// The weight; at least 1.
    pub(crate) weight: u32,
}

/// The addition or removal of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct MemberEdit {
    pub(crate) member: Member,
    pub(crate) is_added: bool,
}

/// Returns a copy of the sorted list `members` with `edits` applied. The parts between the edits are copied as blocks.
pub(crate) fn edited(members: &[Member], mut edits: Vec<MemberEdit>) -> Vec<Member> {
    edits.sort_unstable();
    let mut result = Vec::with_capacity(members.len() + edits.len());
    let mut rest = members;
    for MemberEdit { member, is_added } in edits {
        let (before, after) = rest.split_at(rest.partition_point(|other| *other < member));
        result.extend_from_slice(before);
        if is_added {
            result.push(member);
            rest = after;
        } else {
            rest = after.strip_prefix(&[member]).unwrap_or(after);
        }
    }
    result.extend_from_slice(rest);
    result
}

/// Returns `members` in the order of their indices, with their weights divided by the greatest common divisor.
pub(crate) fn reduced(members: &[Member]) -> Vec<Member> {
    let divisor = members.iter().fold(0, |divisor, member| gcd(divisor, member.weight)).max(1);
    let mut reduced: Vec<Member> =
        members.iter().map(|member| Member { weight: member.weight / divisor, ..*member }).collect();
    reduced.sort_by_key(|member| member.index);
    reduced
}

/// Returns the greatest common divisor; `gcd(0, n)` is `n`.
pub(crate) fn gcd(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { gcd(b, a % b) }
}

/// One of two parts that share a cycle of turns, with the number of turns that this part has had before.
enum Part {
    First(u64),
    Second(u64),
}

/// Returns the part that takes `turn`, if the first part has `first_turns` of `total` turns, evenly spread.
fn split_turn(turn: u64, first_turns: u64, total: u64) -> Part {
    let total = total.max(1);
    let progress = turn.saturating_mul(first_turns);
    let earlier_turns = progress / total;
    if progress % total + first_turns >= total {
        Part::First(earlier_turns)
    } else {
        Part::Second(turn.saturating_sub(earlier_turns))
    }
}

/// Returns members with the indices 0, 1, ... and the given weights.
#[cfg(test)]
fn weighted(weights: &[u32]) -> Vec<Member> {
    (0..).zip(weights).map(|(index, &weight)| Member { order: weight, index, weight }).collect()
}
