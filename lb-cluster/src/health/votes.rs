//! Vote counting that turns the nodes' check results into one cluster-wide decision (ruling) per server.

use crate::state::Ruling;

/// Decides a server's health by counting the nodes whose check passed (`good`), failed (`bad`) or has no
/// result yet (`pending`). Returns `None` if more results are needed. `all_queried` is true if all peers were
/// requested to check the server, and false if only a few were.
pub(super) fn tally(good: usize, bad: usize, pending: usize, all_queried: bool) -> Option<Ruling> {
    match (good, bad, pending) {
        (0, 0, _) => None,
        // Only a few peers were queried, and their vote must be unanimous. Any mix of passed and failed
        // checks counts as a dispute.
        (1.., 1.., _) if !all_queried => Some(Ruling::Disputed),
        // The nodes disagree, and those that report a failure cannot become a majority even if all
        // outstanding checks fail.
        (1.., 1.., pending) if bad + pending <= good => Some(Ruling::Disputed),
        (good, bad, 1..) if bad > good + pending && good > 0 => Some(Ruling::Down),
        (_, _, 1..) => None,
        (_, 0, 0) => Some(Ruling::Up),
        (good, bad, 0) if bad > good => Some(Ruling::Down),
        _ => Some(Ruling::Disputed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_decides_and_a_split_is_disputed() {
        assert_eq!(tally(0, 3, 0, false), Some(Ruling::Down));
        assert_eq!(tally(0, 1, 2, false), None);
        assert_eq!(tally(1, 1, 1, false), Some(Ruling::Disputed), "disputed while more nodes are queried");
        assert_eq!(tally(1, 2, 0, true), Some(Ruling::Down));
        assert_eq!(tally(1, 1, 0, true), Some(Ruling::Disputed));
        assert_eq!(tally(3, 2, 0, true), Some(Ruling::Disputed));
        assert_eq!(tally(3, 1, 1, true), Some(Ruling::Disputed), "the last vote cannot change the result");
        assert_eq!(tally(1, 1, 1, true), None);
        assert_eq!(tally(1, 3, 1, true), Some(Ruling::Down));
        assert_eq!(tally(3, 0, 0, true), Some(Ruling::Up));
        assert_eq!(tally(0, 0, 0, true), None);
    }
}
