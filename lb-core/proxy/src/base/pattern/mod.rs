//! Pattern lists and maps, with their indexes and versions (HAProxy manual 7.1).

mod cache;
mod capitals;
mod cidr;
mod content_hash;
mod entries;
mod file;
pub(crate) mod index;
pub(crate) mod lookup_key;
mod map;
pub(crate) mod matcher;
pub(crate) mod overlay;
mod ranges;
mod reference;
mod regex;
mod reread;
mod strings;
mod template;
pub(crate) mod versions;
pub(crate) mod view;
mod words;

pub use cache::ListCache;
pub(crate) use capitals::{Capitals, Flag};
pub use cidr::OFFLINE_RESOLVER;
pub(crate) use cidr::embedded_ipv4;
pub(crate) use content_hash::ContentHash;
pub(crate) use file::ListFile;
pub(crate) use map::Map;
pub use matcher::Matcher;
pub use reference::{ListObserver, Reference, References};
pub use regex::{Groups, MatchError, Pattern, pcre2_version};
pub use reread::LineFormat;
pub use template::Template;
pub use versions::{Entry, ListEvent, Versions};
pub use view::{AclView, MapView};
