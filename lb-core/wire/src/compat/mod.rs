//! Deprecated aliases that keep the old names of renamed public items working.
//!
//! Each submodule is glob-imported by the module of the same name, so the old paths stay valid. Enums, traits
//! and functions use `pub use`, because a type alias cannot fully replace them. The compiler gives no
//! deprecation warning for those re-exports.

mod methods;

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
