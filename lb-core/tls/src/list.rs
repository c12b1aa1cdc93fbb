//! Parses crt-lists (manual 5.1 "crt-list"). Each line has a certificate, options in brackets and
//! SNI filters.

use super::pair::CompanionFile;
use super::updates::Precedence;
use crate::multimap::{insert_sorted, remove_sorted};

/// A syntax error in a crt-list.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CrtListError {
    #[error("expects ']' at the end of the options")]
    UnclosedOptions,
    #[error("too many '{0}'")]
    ExtraBracket(char),
    #[error("unknown ssl keyword {0}")]
    UnknownOption(String),
    #[error("ssl args out of '[]' for {0}")]
    MissingValue(&'static str),
    #[error("cannot parse '{name}' value '{value}', 'on' or 'off' is expected.")]
    NotBoolean { name: &'static str, value: String },
    #[error("Missing LF on last line, file might have been truncated at position {position}.")]
    Truncated { position: usize },
}

/// One entry of a crt-list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CrtListEntry {
    /// The certificate's name as written in the list.
    pub(crate) certificate: String,
    /// Option names and values; the value is empty for flags.
    pub(crate) options: Vec<(&'static str, String)>,
    /// SNI filters, which replace the names in the certificate.
    pub(crate) names: Vec<String>,
    /// Line number; 0 for a directory entry.
    pub(crate) line: usize,
}

/// A crt-list, or a certificate directory treated as one.
#[derive(Clone, Debug, Default)]
pub(crate) struct CrtList {
    pub(crate) is_directory: bool,
    /// Highest line number used so far. Entries added at run time are numbered after it.
    pub(crate) last_line: usize,
    pub(crate) items: CrtListEntries,
}

/// The entries of a crt-list, in order. Each has a key that stays the same when others are added or removed. A clone
/// shares its memory with the original.
#[derive(Clone, Debug, Default)]
pub(crate) struct CrtListEntries {
    by_key: imbl::OrdMap<usize, CrtListEntry>,
    keys_by_certificate: imbl::HashMap<String, Vec<usize>>,
}

impl CrtListEntries {
    pub(crate) fn iter(&self) -> impl Iterator<Item = &CrtListEntry> {
        self.by_key.values()
    }

    pub(crate) fn with_keys(&self) -> impl Iterator<Item = (usize, &CrtListEntry)> {
        self.by_key.iter().map(|(key, entry)| (*key, entry))
    }

    pub(crate) fn get(&self, key: usize) -> Option<&CrtListEntry> {
        self.by_key.get(&key)
    }

    /// Returns the keys of the entries for the certificate `name`.
    pub(crate) fn keys_of(&self, name: &str) -> &[usize] {
        self.keys_by_certificate.get(name).map_or(&[][..], Vec::as_slice)
    }

    /// Appends `entry`, and returns its key.
    pub(crate) fn push(&mut self, entry: CrtListEntry) -> usize {
        let key = self.by_key.get_max().map_or(0, |(last, _)| last + 1);
        insert_sorted(&mut self.keys_by_certificate, entry.certificate.clone(), key);
        self.by_key.insert(key, entry);
        key
    }

    pub(crate) fn remove(&mut self, key: usize) {
        if let Some(entry) = self.by_key.remove(&key) {
            remove_sorted(&mut self.keys_by_certificate, entry.certificate, key);
        }
    }
}

impl FromIterator<CrtListEntry> for CrtListEntries {
    fn from_iter<I: IntoIterator<Item = CrtListEntry>>(entries: I) -> Self {
        let mut all = Self::default();
        for entry in entries {
            all.push(entry);
        }
        all
    }
}

/// How a crt-list differs from its previous version.
pub(crate) enum ListChange {
    /// The entry with this key is the new last one.
    Appended(usize),
    /// The entries with these keys are gone.
    Removed(Vec<usize>),
    /// Any entry may have changed.
    Replaced,
}

impl CrtList {
    /// Returns the number of entries that belong to the first certificate: one, or all files of its bundle.
    pub(crate) fn first_bundle_len(&self) -> usize {
        if self.is_directory {
            return 1;
        }
        let Some(first) = self.items.iter().next() else { return 1 };
        self.items.iter().take_while(|item| item.line == first.line).count()
    }

    /// Returns the precedence of the entries' `ocsp-update` settings. The entries of a directory cannot have
    /// options, so any other line overrides them.
    pub(crate) fn update_precedence(&self) -> Precedence {
        if self.is_directory { Precedence::Fallback } else { Precedence::Equal }
    }
}

/// Supported crt-list options in display order, and whether each takes a value.
const OPTIONS: [(&str, bool); 23] = [
    ("npn", true),
    ("alpn", true),
    ("no-alpn", false),
    ("verify", true),
    ("no-ca-names", false),
    ("allow-0rtt", false),
    ("ca-file", true),
    ("ca-verify-file", true),
    ("crl-file", true),
    ("ciphers", true),
    ("ciphersuites", true),
    ("curves", true),
    ("ecdhe", true),
    ("client-sigalgs", true),
    ("sigalgs", true),
    ("ssl-min-ver", true),
    ("ssl-max-ver", true),
    ("key", true),
    ("ocsp", true),
    ("issuer", true),
    ("sctl", true),
    ("ocsp-update", true),
    ("jwt", true),
];

/// crt-list options that concern a certificate's files rather than its TLS settings. `show ssl crt-list`
/// hides them, except for `ocsp-update`.
const FILE_OPTIONS: [&str; 7] = ["ca-verify-file", "key", "ocsp", "issuer", "sctl", "ocsp-update", "jwt"];

/// The parts of a crt-list line, as written.
pub struct CrtListLine<'a> {
    pub file: &'a str,
    pub options: &'a str,
    /// The SNI filters.
    pub names: Vec<String>,
}

impl<'a> CrtListLine<'a> {
    /// Returns `None` for a blank line or comment.
    ///
    /// # Errors
    /// Describes a misplaced bracket.
    pub fn split(text: &'a str) -> Result<Option<Self>, String> {
        Self::parse(text).map_err(|error| error.to_string())
    }

    fn parse(text: &'a str) -> Result<Option<Self>, CrtListError> {
        let text = text.split('#').next().unwrap_or_default().trim();
        if text.is_empty() {
            return Ok(None);
        }

        let (file, rest) = text.split_at(text.find([' ', '\t', '[']).unwrap_or(text.len()));
        // Like HAProxy, accept `[options]` even after an SNI filter, as in
        // `site.pem example.com [verify required]`. Treating those words as more filters would silently
        // disable client verification.
        let (before, inside, after) = match rest.split_once('[') {
            None => (rest, "", ""),
            Some((before, rest)) => {
                let (inside, after) = rest.split_once(']').ok_or(CrtListError::UnclosedOptions)?;
                (before, inside, after)
            }
        };
        if inside.contains('[') || after.contains('[') {
            return Err(CrtListError::ExtraBracket('['));
        }
        if before.contains(']') || after.contains(']') {
            return Err(CrtListError::ExtraBracket(']'));
        }

        let names = before.split_whitespace().chain(after.split_whitespace()).map(str::to_owned).collect();
        Ok(Some(Self { file, options: inside, names }))
    }
}

impl CrtListEntry {
    /// Parses a crt-list line. Returns `None` for a blank line or comment.
    ///
    /// # Errors
    /// Describes the syntax error.
    pub(crate) fn read(text: &str, line: usize) -> Result<Option<Self>, CrtListError> {
        let Some(CrtListLine { file, options: inside, names }) = CrtListLine::parse(text)? else {
            return Ok(None);
        };

        let mut words = inside.split_whitespace();
        let mut options = Vec::new();
        while let Some(word) = words.next() {
            let known = OPTIONS.iter().find(|(name, _)| *name == word);
            let &(name, has_value) = known.ok_or_else(|| CrtListError::UnknownOption(word.to_owned()))?;
            let value = if has_value { words.next() } else { Some("") };
            let value = value.ok_or(CrtListError::MissingValue(name))?;
            if matches!(name, "ocsp-update" | "jwt") && !matches!(value, "on" | "off") {
                return Err(CrtListError::NotBoolean { name, value: value.to_owned() });
            }
            options.push((name, value.to_owned()));
        }
        Ok(Some(Self { certificate: file.to_owned(), options, names, line }))
    }

    /// Returns the files that accompany the certificate, such as its key or OCSP response, as named in the
    /// entry's options.
    pub(crate) fn files(&self) -> Vec<(CompanionFile, String)> {
        let mut files = Vec::new();
        for (name, path) in &self.options {
            if let Some(kind) = CompanionFile::from_extension(name) {
                files.push((kind, path.clone()));
            }
        }
        files
    }

    /// Returns the `ocsp-update` setting, if given.
    pub(crate) fn ocsp_update(&self) -> Option<bool> {
        self.options.iter().rfind(|(name, _)| *name == "ocsp-update").map(|(_, value)| value == "on")
    }

    /// Returns whether JWT converters may use the certificate's key (`jwt on`).
    pub(crate) fn allows_jwt(&self) -> bool {
        self.options.iter().rfind(|(name, _)| *name == "jwt").is_some_and(|(_, value)| value == "on")
    }

    /// Returns the options that affect TLS sessions.
    pub(crate) fn settings(&self) -> impl Iterator<Item = &(&'static str, String)> {
        self.options.iter().filter(|(name, _)| *name == "ca-verify-file" || !FILE_OPTIONS.contains(name))
    }

    /// Formats the entry as a crt-list line.
    pub(crate) fn text(&self) -> String {
        let options: Vec<_> = self
            .options
            .iter()
            .map(|(name, value)| format!("{name} {value}").trim_end().to_owned())
            .collect();
        format!("{} [{}] {}", self.certificate, options.join(" "), self.names.join(" "))
    }

    /// Formats the entry for `show ssl crt-list`, optionally with its line number.
    pub(crate) fn show(&self, numbered: bool) -> String {
        let mut text = self.certificate.clone();
        if numbered {
            text.push_str(&format!(":{}", self.line));
        }

        let mut options = Vec::new();
        for (name, has_value) in OPTIONS {
            let is_visible = name == "ocsp-update" || !FILE_OPTIONS.contains(&name);
            if is_visible && let Some((_, value)) = self.options.iter().rfind(|(option, _)| *option == name) {
                options.push(if has_value { format!("{name} {value}") } else { name.to_owned() });
            }
        }
        if !options.is_empty() {
            text.push_str(&format!(" [{}]", options.join(" ")));
        }

        for name in &self.names {
            text.push(' ');
            text.push_str(name);
        }
        text
    }
}

/// Parses a crt-list file.
///
/// # Errors
/// Returns the number of the invalid line and the reason.
pub(crate) fn read(text: &str) -> Result<Vec<CrtListEntry>, (usize, CrtListError)> {
    if !text.ends_with('\n')
        && let Some(last) = text.lines().next_back()
    {
        return Err((text.lines().count(), CrtListError::Truncated { position: last.len() + 1 }));
    }

    let mut entries = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        if let Some(entry) = CrtListEntry::read(line, number).map_err(|error| (number, error))? {
            entries.push(entry);
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn lines_have_options_and_names() {
        let text = "\
# certificates

a.pem
b.pem [verify none alpn h2 no-ca-names] *.b.test !no.b.test
c.pem c.test # c
";
        let found = read(text).unwrap();
        let shown: Vec<_> = found.iter().map(|item| item.show(true)).collect();
        assert_eq!(
            shown,
            ["a.pem:3", "b.pem:4 [alpn h2 verify none no-ca-names] *.b.test !no.b.test", "c.pem:5 c.test"]
        );
        assert_eq!(found[1].settings().count(), 3);
        for item in &found {
            assert_eq!(CrtListEntry::read(&item.text(), item.line).unwrap().as_ref(), Some(item));
        }

        let read = |text| read(text).map_err(|(line, error)| (line, error.to_string()));
        assert_eq!(read("a.pem\nb.pem [foo]\n").unwrap_err(), (2, "unknown ssl keyword foo".into()));
        assert_eq!(read("b.pem [alpn]\n").unwrap_err().0, 1);
        assert_eq!(read("b.pem [alpn h2\n").unwrap_err().0, 1);
        let cut = "Missing LF on last line, file might have been truncated at position 6.";
        assert_eq!(read("a.pem\nb.pem").unwrap_err(), (2, cut.into()));
    }

    #[test]
    fn options_name_files() {
        let found = read("a.crt [key a.key ssl-min-ver TLSv1.3] a.test\n").unwrap();
        assert_eq!(found[0].files(), [(CompanionFile::Key, "a.key".to_owned())]);
        assert_eq!(found[0].show(false), "a.crt [ssl-min-ver TLSv1.3] a.test");
        assert_eq!(read("a.crt [ocsp-update on]\n").unwrap()[0].ocsp_update(), Some(true));
        assert!(read("a.crt [ocsp-update x]\n").is_err());
    }
}
