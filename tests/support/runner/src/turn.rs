//! Lets several runs share the machine, as `.ci/run` does with the main and the slow tests.
//!
//! Their busy phases overlap, and each follows the common load. A later phase waits until it has the machine to itself.

use crate::execute;
use crate::test::Phase;
use crate::throttle::SAMPLE_INTERVAL;
use std::fs::{File, TryLockError};
use std::path::Path;
use std::{io, thread};

/// Waits until `phase` may begin, or the run is interrupted. The turn lasts until the returned file is closed. Runs
/// take turns if they name the same `directory`.
pub fn wait_for(phase: Phase, directory: &Path) -> io::Result<File> {
    let file = File::open(directory)?;
    while !execute::is_interrupted() && !try_take(&file, phase)? {
        thread::sleep(SAMPLE_INTERVAL);
    }
    Ok(file)
}

fn try_take(file: &File, phase: Phase) -> io::Result<bool> {
    let result = if phase == Phase::Busy { file.try_lock_shared() } else { file.try_lock() };
    match result {
        Ok(()) => Ok(true),
        Err(TryLockError::WouldBlock) => Ok(false),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_busy_phases_overlap() {
        for first in Phase::ALL {
            for second in Phase::ALL {
                let directory = tempfile::tempdir().unwrap();
                let _turn = wait_for(first, directory.path()).unwrap();
                let overlaps = try_take(&File::open(directory.path()).unwrap(), second).unwrap();
                assert_eq!(overlaps, first == Phase::Busy && second == Phase::Busy, "{first:?} {second:?}");
            }
        }
    }
}
