//! Invalidation of all responses at once, after a reload or on a cluster node that may have missed a purge.

use crate::cache::{Cache, Caches};
use crate::object::Object;
use crate::store::{Entry, Store};
use lb_proxy::compile::Plan;
use lb_wire::process::trimming;

/// Invalidates the stored and in-flight responses of all caches, in constant time. [`free_discarded`] removes them.
pub(crate) fn discard_responses(plan: &Plan) {
    if let Some(caches) = plan.modules.get::<Caches>() {
        for cache in &caches.all {
            cache.discarded.advance();
        }
    }
}

/// Removes the responses that [`discard_responses`] has invalidated, and their early hints.
pub(crate) async fn free_discarded(plan: &Plan) {
    let caches = plan.modules.get::<Caches>().map(|caches| caches.all.clone()).unwrap_or_default();
    for cache in caches {
        let before = cache.used();
        for shard in Store::<Object>::shards() {
            free_shard(&cache, shard);
            tokio::task::yield_now().await;
        }
        trimming::record_freed(before.saturating_sub(cache.used()));
    }
}

/// Invalidates and removes the responses of one cache.
pub(crate) fn discard(cache: &Cache) {
    cache.discarded.advance();
    let before = cache.used();
    for shard in Store::<Object>::shards() {
        free_shard(cache, shard);
    }
    trimming::record_freed(before.saturating_sub(cache.used()));
}

fn free_shard(cache: &Cache, shard: usize) {
    for hints in cache.hints.list(shard) {
        cache.hints.remove(hints.key(), |other| cache.discarded.covers(other.version));
    }
    for object in cache.objects.list(shard) {
        cache.objects.remove(&object.key, |other| cache.discarded.covers(other.version));
    }
}
