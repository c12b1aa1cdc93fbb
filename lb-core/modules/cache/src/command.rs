//! The `show cache` and `purge cache` commands.

use crate::cache::{BLOCK_SIZE, Cache, Caches};
use crate::key::Key;
use crate::object::Object;
use crate::purge::{self, Pattern};
use crate::store::{Entry, Store};
use foldhash::fast::FixedState;
use haproxy_cfg_parser::model::Level;
use lb_proxy::compile::Plan;
use lb_proxy::model::module::{CommandOutput, CommandSpec};
use lb_proxy::model::service::pieces_of;
use std::hash::BuildHasher;
use std::sync::Arc;

const PURGE_USAGE: &str = "purge cache <name> url|prefix <url>";

pub(crate) const COMMANDS: &[CommandSpec] = &[
    CommandSpec {
        words: &["purge", "cache"],
        usage: PURGE_USAGE,
        doc: "remove responses from a cache, on all nodes",
        level: Level::Admin,
        is_broadcast: true,
        run: purge,
    },
    CommandSpec {
        words: &["show", "cache"],
        usage: "show cache",
        doc: "show cache status",
        level: Level::Admin,
        is_broadcast: false,
        run: show,
    },
];

fn purge(plan: &Plan, args: &[String]) -> CommandOutput {
    let (name, pattern) = match args {
        [name, mode, url] if mode == "url" || mode == "prefix" => {
            (name, Pattern::parse(url, mode == "prefix"))
        }
        _ => return CommandOutput::Error(format!("Usage: {PURGE_USAGE}")),
    };
    let Some(cache) = plan.modules.get::<Caches>().and_then(|caches| caches.find(name)) else {
        return CommandOutput::Error("No such cache.".into());
    };
    let Some(pattern) = pattern else {
        return CommandOutput::Error(
            "Invalid URL; expected a form such as example.com/path, or /path for all hosts.".into(),
        );
    };

    CommandOutput::Deferred(Box::pin(async move {
        Ok(format!("Purged objects: {}", purge::purge(&cache, pattern).await))
    }))
}

fn show(plan: &Plan, _: &[String]) -> CommandOutput {
    let caches = plan.modules.get::<Caches>().map(|caches| caches.all.clone()).unwrap_or_default();
    CommandOutput::Chunks(pieces_of(caches.into_iter().flat_map(lines), |line, out| out.push_str(&line)))
}

/// Returns a number that all entries of one URL share.
fn key_hash(key: &Key) -> u32 {
    FixedState::default().hash_one(key) as u32
}

fn lines(cache: Arc<Cache>) -> impl Iterator<Item = String> + Send {
    let address = Arc::as_ptr(&cache).addr();
    let title = format!(
        "{address:#x}: {} (shctx:{address:#x}, available blocks:{})\n",
        cache.settings.name,
        cache.free_blocks()
    );

    let hinting = Arc::clone(&cache);
    let hints = Store::<Object>::shards().flat_map(move |shard| hinting.hints.list(shard)).map(|hints| {
        let address = Arc::as_ptr(&hints).addr();
        let hash = key_hash(hints.key());
        let size = hints.size();
        format!("{address:#x} hash:{hash} type:hints size:{size} ({} blocks)\n", size / BLOCK_SIZE)
    });

    let objects = Store::<Object>::shards().flat_map(move |shard| cache.objects.list(shard));
    let objects = objects.map(move |object| {
        let address = Arc::as_ptr(&object).addr();
        let hash = key_hash(&object.key);
        let size = object.body_length();
        let blocks = object.size() / BLOCK_SIZE;
        let ttl = object.seconds_left(std::time::Instant::now());
        // Count only the requests that use the object: subtract the cache's own `Arc` references and the one
        // held here.
        let readers = Arc::strong_count(&object).saturating_sub(Store::<Object>::REFERENCES + 1);
        format!("{address:#x} hash:{hash} type:full size:{size} ({blocks} blocks), refcount:{readers}, expire:{ttl}\n")
    });
    std::iter::once(title).chain(objects).chain(hints)
}
