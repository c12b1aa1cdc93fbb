//! File exporter: writes one line of JSON per batch.

use super::Failure;
use crate::encode::encode;
use crate::export_config::ExportConfig;
use crate::setup::{Encoding, File};
use crate::span::Span;
use jiff::Zoned;
use std::fs::OpenOptions;
use std::io::{self, Write};

/// The current output file and its rotation number.
#[derive(Debug, Default)]
pub(super) struct RotatingFile {
    number: u64,
    /// The open file as `(name, bytes written, handle)`. In the name, date placeholders are expanded, but the
    /// file number `%N` is not.
    open: Option<(String, u64, std::fs::File)>,
}

impl RotatingFile {
    pub(super) fn write(
        &mut self,
        outlet: &ExportConfig,
        file: &File,
        spans: &[Span],
    ) -> Result<(), Failure> {
        let mut line = encode(outlet, spans, Encoding::Json);
        line.push(b'\n');
        self.put(file, &line).map_err(|error| {
            self.open = None;
            Failure::Unavailable(error.to_string())
        })
    }

    fn put(&mut self, file: &File, line: &[u8]) -> io::Result<()> {
        let path = file.path.to_string_lossy();
        let now = if file.is_pattern { expand_date(&path, &Zoned::now()) } else { path.into_owned() };
        let length = line.len() as u64;
        let is_full = |written: u64| file.size > 0 && written > 0 && written + length > file.size;
        let is_new = match &self.open {
            Some((name, written, _)) if *name == now && !is_full(*written) => None,
            Some((name, ..)) if *name == now => {
                self.number = (self.number + 1) % file.files;
                // The current file is full, so truncate and reuse the next one in the rotation, which is
                // the oldest.
                Some(true)
            }
            _ => Some(false),
        };
        if let Some(truncate) = is_new {
            let name =
                if file.is_pattern { now.replace("%N", &self.number.to_string()) } else { now.clone() };
            let opened = OpenOptions::new()
                .create(true)
                .write(true)
                .append(!truncate)
                .truncate(truncate)
                .open(name)?;
            let written = opened.metadata()?.len();
            self.open = Some((now, written, opened));
        }
        let Some((_, written, open)) = &mut self.open else { return Ok(()) };
        open.write_all(line)?;
        *written += length;
        Ok(())
    }
}

/// Expands the date placeholders in a file name pattern, leaving `%N` (the file number) in place.
fn expand_date(pattern: &str, now: &Zoned) -> String {
    let (mut name, mut letters) = (String::with_capacity(pattern.len() + 16), pattern.chars());
    while let Some(letter) = letters.next() {
        if letter != '%' {
            name.push(letter);
            continue;
        }
        match letters.next() {
            Some('Y') => name += &format!("{:04}", now.year()),
            Some('m') => name += &format!("{:02}", now.month()),
            Some('d') => name += &format!("{:02}", now.day()),
            Some('H') => name += &format!("{:02}", now.hour()),
            Some('M') => name += &format!("{:02}", now.minute()),
            Some('S') => name += &format!("{:02}", now.second()),
            Some('F') => name += &now.date().to_string(),
            Some('%') | None => name.push('%'),
            Some(other) => name.extend(['%', other]),
        }
    }
    name
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn names_have_the_date() {
        let now: Zoned = "2026-02-03T04:05:06+00:00[+00:00]".parse().unwrap();
        assert_eq!(expand_date("a-%F.%H%M%S-%Y%m%d-%N", &now), "a-2026-02-03.040506-20260203-%N");
        assert_eq!(expand_date("a%%F%x%", &now), "a%F%x%");
    }

    #[test]
    fn full_file_rotates_to_the_next() {
        let folder = std::env::temp_dir().join(format!("lb-otel-{}", fastrand::u64(..)));
        std::fs::create_dir(&folder).unwrap();
        let file = File { path: folder.join("t-%N"), is_pattern: true, size: 10, files: 2 };
        let mut files = RotatingFile::default();
        for line in [&b"12345\n"[..], b"123\n", b"abcdef\n", b"ABCDEF\n"] {
            files.put(&file, line).unwrap();
        }
        let read = |name: &str| std::fs::read_to_string(folder.join(name)).unwrap();
        assert_eq!((read("t-0"), read("t-1")), ("ABCDEF\n".into(), "abcdef\n".into()));
        std::fs::remove_dir_all(&folder).unwrap();
    }
}
