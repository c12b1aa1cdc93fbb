//! Results of health checks, and the counting and pacing that follow from them.

mod health;
pub mod observe;
pub mod pace;
mod status;

pub use health::Health;
pub(crate) use observe::Event;
pub use pace::Pace;
pub use status::{Outcome, Report, Status};
