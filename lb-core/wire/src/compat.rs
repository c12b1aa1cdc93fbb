//! Released names of items that have been renamed, as hidden, deprecated aliases.
//!
//! Each submodule is glob-imported by the module that it is named after, which keeps the old paths
//! valid. Enums, traits and functions are re-exported, because a type alias cannot replace them in
//! every position; the compiler does not warn about the use of a deprecated re-export.

pub(crate) mod root {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `sessions`")]
    pub mod roll {
        pub use crate::sessions::*;
    }
}

pub(crate) mod http_h1 {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `FramingHeader`")]
    pub use crate::http::h1::FramingHeader as Frame;
}

pub(crate) mod process {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `report`")]
    pub use crate::process::report as tell;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `set_reporter`")]
    pub use crate::process::set_reporter as set_tell;
}

pub(crate) mod sessions {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `SessionSummary`")]
    pub type Row = crate::sessions::SessionSummary;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `KillWatch`")]
    pub type Mark = crate::sessions::KillWatch;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `kill`")]
    pub use crate::sessions::kill as cut;
}

pub(crate) mod thread {
    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `ThreadJob`")]
    pub type Errand = crate::thread::ThreadJob;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `Mailboxes`")]
    pub type Errands = crate::thread::Mailboxes;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `PhaseWatch`")]
    pub type Woken = crate::thread::PhaseWatch;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `watch_phase`")]
    pub use crate::thread::watch_phase as with_waker;

    #[doc(hidden)]
    #[deprecated(since = "0.3.0", note = "renamed to `phase_watchers`")]
    pub use crate::thread::phase_watchers as woken;
}
