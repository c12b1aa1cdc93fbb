//! Lightweight types that represent a module's objects in this crate's public API, such as the caches in
//! `Plan::caches`. The data itself, such as the cached responses, is stored in the module.

use haproxy_cfg_parser::model;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Callback that returns a cache's stored responses and its number of free memory blocks.
type ListObjects = Box<dyn Fn() -> (Vec<Arc<Object>>, usize) + Send + Sync>;

/// A response cache, declared by a `cache` section.
pub struct Cache {
    /// Settings from the `cache` section.
    pub spec: model::Cache,
    list: ListObjects,
}

impl Cache {
    #[doc(hidden)]
    pub fn new(spec: model::Cache, list: ListObjects) -> Self {
        Self { spec, list }
    }

    /// Returns the cached objects and the number of free blocks.
    pub fn content(&self) -> (Vec<Arc<Object>>, usize) {
        (self.list)()
    }
}

impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").field("spec", &self.spec).finish_non_exhaustive()
    }
}

/// Description of a cached response.
#[derive(Debug)]
pub struct Object {
    #[doc(hidden)]
    pub size: usize,
    #[doc(hidden)]
    pub length: usize,
    #[doc(hidden)]
    pub generated_at: std::time::Instant,
    #[doc(hidden)]
    pub expires: std::time::Instant,
}

impl Object {
    /// Returns the memory used, in bytes, rounded up to whole blocks.
    pub fn size(&self) -> usize {
        self.size
    }

    /// Returns the body length in bytes.
    pub fn length(&self) -> usize {
        self.length
    }

    /// Returns the time since the response was generated.
    pub fn age(&self) -> Duration {
        self.generated_at.elapsed()
    }

    /// Returns the number of seconds until the cached response expires. Negative if it has already expired.
    pub fn left(&self) -> i64 {
        let now = std::time::Instant::now();
        let ahead = self.expires.saturating_duration_since(now).as_secs().cast_signed();
        ahead - now.saturating_duration_since(self.expires).as_secs().cast_signed()
    }
}

/// Marks an exchange for which a `cache-use` rule has run.
#[derive(Debug)]
pub struct Caching;

/// Marks an exchange that a `filter opentelemetry` traces.
#[derive(Debug)]
pub struct Traces;
