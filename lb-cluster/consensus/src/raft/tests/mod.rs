#![allow(clippy::unwrap_used, clippy::panic)]

mod compaction;
mod founding;
mod learners;
mod storage;
mod versions;
