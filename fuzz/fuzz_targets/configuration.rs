//! Fuzzes configuration files: parsing, printing and modernising must not panic, and must take time
//! proportional to the input size.
#![no_main]

use haproxy_cfg_parser::lex::Document;
use haproxy_cfg_parser::{Source, World, modernise, parse, print, render, render_carets};
use libfuzzer_sys::fuzz_target;
use std::io;
use std::path::Path;

/// Stub environment with a few variables and no real file system.
struct StubWorld;

impl World for StubWorld {
    fn env(&self) -> Vec<(String, String)> {
        [("A", "one"), ("B", "two words"), ("P", "8080")]
            .map(|(name, value)| (name.into(), value.into()))
            .into()
    }

    fn feature(&self, name: &str) -> bool {
        name == "OPENSSL"
    }

    fn version(&self) -> String {
        "3.5.0".into()
    }

    fn read(&self, _: &Path) -> io::Result<Vec<u8>> {
        Ok(b"nameserver 127.0.0.1\n".into())
    }

    fn list_dir(&self, _: &Path) -> io::Result<Vec<String>> {
        Ok(Vec::new())
    }

    fn is_dir(&self, _: &Path) -> bool {
        false
    }
}

fuzz_target!(|bytes: &[u8]| {
    assert_eq!(Document::new(bytes).write(), bytes);
    let sources = [Source::new("fuzz.cfg", bytes)];
    let (mut config, findings) = parse(&sources, &StubWorld);
    let (mut printed, _) = parse(&print(&sources, &StubWorld), &StubWorld);
    // The counts of diagnostics and the hash of the spelling are no settings, so exclude them from the comparison.
    for config in [&mut config, &mut printed] {
        config.wrong_files.clear();
        config.digests.text_hash = 0;
    }
    assert!(format!("{config:?}") == format!("{printed:?}"), "printing changed the configuration");

    for finding in &findings {
        let _ = render(finding, 1);
    }
    assert_eq!(render_carets(&findings, &sources).len(), findings.len());
    let (once, _) = modernise(&sources, &StubWorld);
    assert_eq!(once, modernise(&once, &StubWorld).0);
});
