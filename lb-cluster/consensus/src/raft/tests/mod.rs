#![allow(clippy::unwrap_used, clippy::panic)]

mod founding;
mod learners;
mod storage;
mod versions;
