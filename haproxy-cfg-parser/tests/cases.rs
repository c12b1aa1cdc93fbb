//! Snapshot tests: compares the diagnostics for each `.cfg` file, in HAProxy's format, with the
//! `.txt` file next to it.
//!
//! `UPDATE=1 ./tests/run -p haproxy-cfg-parser cases::` regenerates the `.txt` files.

use haproxy_cfg_parser::{Source, SystemWorld, parse, render};
use std::path::Path;

#[test]
fn diagnostics_match_snapshots() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cases");
    let mut files: Vec<_> =
        std::fs::read_dir(&directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    files.retain(|path| path.extension().is_some_and(|extension| extension == "cfg"));
    files.sort();
    assert!(files.len() >= 5);
    for path in files {
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        let world = SystemWorld { features: vec!["OPENSSL".into()], ..SystemWorld::default() };
        let (_, diagnostics) = parse(&[Source::new(name, std::fs::read(&path).unwrap())], &world);
        let actual: String = diagnostics.iter().map(|diagnostic| render(diagnostic, 1) + "\n").collect();
        let expected = path.with_extension("txt");
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(&expected, &actual).unwrap();
        }
        assert_eq!(actual, std::fs::read_to_string(&expected).unwrap(), "{}", path.display());
    }
}
