//! Hashes of the sections that are not proxies, with which a reload finds out what has changed.

use std::collections::{BTreeMap, BTreeSet};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The digests by section name, which is empty for `global`. Sections of different kinds may share an entry.
#[derive(Clone, Debug, Default)]
pub struct SectionDigests {
    /// The digest of each section.
    pub by_name: BTreeMap<String, SectionDigest>,
    /// Covers the lines outside the `cluster` section before variables are expanded, and the files read for them.
    pub text_hash: u64,
    /// The name of the section that is being parsed, and which of its parts are hashed.
    current: (String, Recorded),
}

/// The digest of the sections that have one name.
#[derive(Clone, Debug, Default)]
pub struct SectionDigest {
    /// Covers the lines, and the files that the parser has read for them. A proxy's covers only such files.
    pub hash: u64,
    /// The words that may name a file.
    pub paths: BTreeSet<String>,
    /// Whether one of the sections is a proxy.
    pub is_proxy: bool,
}

/// The parts of a section that its digest includes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Recorded {
    #[default]
    Nothing,
    Files,
    Lines,
    LinesAndPaths,
}

impl SectionDigests {
    /// Begins the section with the header `kind name`.
    pub(crate) fn begin(&mut self, kind: &str, name: &str) {
        let recorded = match kind {
            "cluster" => Recorded::Nothing,
            "frontend" | "backend" | "listen" | "defaults" => Recorded::Files,
            "userlist" => Recorded::Lines,
            _ => Recorded::LinesAndPaths,
        };
        self.current = (name.to_owned(), recorded);
    }

    /// Adds a line as it is written, even if an `.if` block skips it.
    pub(crate) fn add_text(&mut self, line: &str, is_header_or_directive: bool) {
        let (_, recorded) = self.current;
        if is_header_or_directive || recorded != Recorded::Nothing {
            self.text_hash = xxh3_64_with_seed(line.trim().as_bytes(), self.text_hash);
        }
    }

    pub(crate) fn add_line<'a>(&mut self, words: impl Iterator<Item = &'a str>) {
        let (name, recorded) = &self.current;
        if matches!(recorded, Recorded::Nothing | Recorded::Files) {
            return;
        }
        let digest = self.by_name.entry(name.clone()).or_default();
        digest.is_proxy = false;
        for word in words.chain(["\n"]) {
            digest.hash = xxh3_64_with_seed(word.as_bytes(), digest.hash);
            if *recorded == Recorded::LinesAndPaths && word.contains(['/', '.']) {
                digest.paths.insert(word.to_owned());
            }
        }
    }

    pub(crate) fn add_file(&mut self, content: &[u8]) {
        let (name, recorded) = &self.current;
        if *recorded != Recorded::Nothing {
            self.text_hash = xxh3_64_with_seed(content, self.text_hash);
            let new = || SectionDigest { is_proxy: true, ..SectionDigest::default() };
            let digest = self.by_name.entry(name.clone()).or_insert_with(new);
            digest.hash = xxh3_64_with_seed(content, digest.hash);
        }
    }
}
