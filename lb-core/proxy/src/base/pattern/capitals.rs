//! The patterns of an ACL or map that are not in normal form, indexed without case.
//!
//! A path's normal form is lower case, so a refusing test needs them to match `/web-inf` with `/WEB-INF`. Likewise,
//! `/café` must match the `/caf%C3%A9` that clients send.

use super::Reference;
use super::index::Index;
use super::versions::Edit;
use super::view::{View, combined_id};
use crate::base::sample::Sample;
use arc_swap::ArcSwapOption;
use haproxy_cfg_parser::raw;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, percent_encode};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// A flag that stays set, and that sets its followers. A rule thus checks one flag, however many lists it has.
#[derive(Debug, Default)]
pub(crate) struct Flag {
    is_set: AtomicBool,
    followers: Mutex<Vec<Arc<Self>>>,
}

impl Flag {
    #[inline]
    pub(crate) fn is_set(&self) -> bool {
        self.is_set.load(Relaxed)
    }

    pub(crate) fn add_follower(&self, follower: &Arc<Self>) {
        let mut followers = self.followers.lock();
        followers.push(Arc::clone(follower));
        if self.is_set() {
            follower.set();
        }
    }

    fn set(&self) {
        let followers = self.followers.lock();
        self.is_set.store(true, Relaxed);
        for follower in followers.iter() {
            follower.set();
        }
    }
}

#[derive(Debug)]
pub(crate) struct Capitals {
    matcher: &'static str,
    lists: Vec<Arc<Reference>>,
    /// `None` until a pattern has a capital.
    index: ArcSwapOption<Index<Arc<str>>>,
    /// Set once there is an `index`.
    pub(crate) is_needed: Flag,
    write_lock: Mutex<()>,
}

impl Capitals {
    /// Returns `None` unless `matcher` compares literal text.
    pub(crate) fn new(lists: &[Arc<Reference>], matcher: &'static str, is_map: bool) -> Option<Arc<Self>> {
        if !matches!(matcher, "str" | "beg" | "end" | "sub" | "dir" | "dom") {
            return None;
        }
        let capitals = Arc::new(Self {
            matcher,
            lists: lists.to_vec(),
            index: ArcSwapOption::empty(),
            is_needed: Flag::default(),
            write_lock: Mutex::new(()),
        });
        capitals.rebuild();
        for list in lists {
            list.attach(&capitals, is_map);
        }
        Some(capitals)
    }

    pub(crate) fn is_empty(&self) -> bool {
        !self.is_needed.is_set() || self.index.load().is_none()
    }

    /// Returns the pattern that matches `sample`.
    pub(crate) fn find(&self, sample: &Sample<'_>) -> Option<Arc<str>> {
        if !self.is_needed.is_set() {
            return None;
        }
        let index = self.index.load();
        let (_, pattern) = index.as_ref()?.find(sample).ok()??;
        Some(Arc::clone(pattern))
    }

    fn put(&self, index: &mut Option<Index<Arc<str>>>, key: &Arc<str>, id: u64) {
        let Some(encoded) = encoded(key) else { return };
        if index.is_none() {
            *index = Index::new(self.matcher, true);
        }
        if let Some(index) = index {
            // Any text is a valid literal pattern.
            let _ = index.put(&encoded, id, Arc::clone(key));
        }
    }

    fn publish(&self, index: Option<Index<Arc<str>>>) {
        let has_patterns = index.is_some();
        self.index.store(index.map(Arc::new));
        if has_patterns {
            self.is_needed.set();
        }
    }
}

/// Returns `pattern` as clients send it. Returns `None` if that is also its normal form.
fn encoded(pattern: &str) -> Option<Arc<str>> {
    const ENCODED: &AsciiSet = &AsciiSet::EMPTY.add(b' ');
    let is_special = |byte: u8| byte.is_ascii_uppercase() || byte == b' ' || !byte.is_ascii();
    pattern.bytes().any(is_special).then(|| percent_encode(&raw::bytes(pattern), ENCODED).to_string().into())
}

/// The list's own view validates and looks up patterns.
impl View for Capitals {
    fn check(&self, _: &str, _: Option<&str>) -> Result<(), String> {
        Ok(())
    }

    fn update(&self, list: &Reference, edits: &[Edit]) {
        let _writing = self.write_lock.lock();
        let mut index = self.index.load().as_deref().cloned();
        for (position, _) in self.lists.iter().enumerate().filter(|(_, own)| std::ptr::eq(&***own, list)) {
            for edit in edits {
                match (edit, &mut index) {
                    (Edit::Put(entry), index) => self.put(index, &entry.key, combined_id(position, entry.id)),
                    (Edit::Remove(entry), Some(index)) => {
                        if let Some(encoded) = encoded(&entry.key) {
                            index.remove(&encoded, combined_id(position, entry.id));
                        }
                    }
                    (Edit::Remove(_), None) => {}
                }
            }
        }
        self.publish(index);
    }

    fn rebuild(&self) {
        let _writing = self.write_lock.lock();
        let mut index = None;
        for (position, list) in self.lists.iter().enumerate() {
            for entry in list.versions().entries() {
                self.put(&mut index, &entry.key, combined_id(position, entry.id));
            }
        }
        self.publish(index);
    }

    fn find(&self, _: &str) -> Option<String> {
        None
    }
}
