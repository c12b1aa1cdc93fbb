//! The `show cache` command.

use super::super::{Call, Command, Outcome};
use crate::cache::Cache;
use crate::service::pieces_of;
use std::sync::Arc;

pub(in super::super) const CACHE: Command =
    Command::user(&["show", "cache"], "show cache", "show cache status", show);

fn show(call: &Call<'_>) -> Outcome {
    let entries = call.plan.caches.clone().into_iter().flat_map(|cache| {
        let at = Arc::as_ptr(&cache).addr();
        let (objects, free) = cache.content();
        let title = format!("{at:#x}: {} (shctx:{at:#x}, available blocks:{free})\n", cache.spec.name);
        std::iter::once(title).chain(objects.into_iter().map(|object| {
            let (at, size) = (Arc::as_ptr(&object).addr(), object.length());
            let (blocks, users, left) = (object.size() / 1024, Cache::readers(&object), object.left());
            format!("{at:#x} size:{size} ({blocks} blocks), refcount:{users}, expire:{left}\n")
        }))
    });
    Outcome::Chunks(pieces_of(entries, |line, out| out.push_str(&line)))
}
