//! Matches the names of pattern files in the configuration with those in a bundle. No I/O.

use lb_proxy::change::deploy::outside_path;
use std::collections::HashMap;
use std::path::{Path, PathBuf};

/// An index of a bundle's file names. They are relative to the configuration's directory, whereas the configuration's
/// own are absolute or relative to the working directory, so either may be a suffix of the other.
#[derive(Default)]
pub(crate) struct NameIndex {
    by_path: HashMap<PathBuf, String>,
    /// The shortest name with each suffix.
    by_suffix: HashMap<PathBuf, String>,
}

/// Returns `path` and its suffixes, longest first.
fn suffixes(path: &Path) -> Vec<&Path> {
    let mut suffixes = Vec::new();
    let mut components = path.components();
    for _ in 0..path.components().count() {
        suffixes.push(components.as_path());
        components.next();
    }
    suffixes
}

impl NameIndex {
    pub(crate) fn new<'a>(names: impl IntoIterator<Item = &'a String>) -> Self {
        let mut index = Self::default();
        for name in names {
            let path = Path::new(outside_path(name).unwrap_or(name));
            index.by_path.insert(path.to_owned(), name.clone());
            for suffix in suffixes(path) {
                if index.by_suffix.get(suffix).is_none_or(|known| name.len() < known.len()) {
                    index.by_suffix.insert(suffix.to_owned(), name.clone());
                }
            }
        }
        index
    }

    /// Returns the name that best matches the pattern file which the configuration calls `list`.
    pub(crate) fn find(&self, list: &str) -> Option<&String> {
        let name = haproxy_cfg_parser::raw::list::without_prefix(list);
        let path = Path::new(name);
        let path = path.strip_prefix(".").unwrap_or(path);
        self.by_suffix
            .get(path)
            .or_else(|| suffixes(path).into_iter().find_map(|suffix| self.by_path.get(suffix)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_matches_only_its_closest_name() {
        let names = NameIndex::new(&["lists/a", "a", "@/srv/b", "maps/c"].map(String::from));
        let lists = ["./a", "/etc/lb/a", "opt@/etc/lb/lists/a", "/srv/b", "c", "other/c"];
        let found = lists.map(|list| names.find(list).map_or("", String::as_str));
        assert_eq!(found, ["a", "a", "lists/a", "@/srv/b", "maps/c", ""]);
    }
}
