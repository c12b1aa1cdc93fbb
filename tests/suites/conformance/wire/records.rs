//! Loads and saves the recordings (`records/*.txt`) and their configurations (`configs/*.cfg`).

use crate::conformance::wire::case::Case;
use crate::conformance::wire::format;
use crate::conformance::wire::format::File;
use crate::conformance::wire::replay::Results;
use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    path::{Path, PathBuf},
};

/// All cases and the configurations that they use.
pub(crate) struct Records {
    files: Vec<File>,
    configs: BTreeMap<String, String>,
}

/// Returns the path of `name` under `tests/suites/conformance/wire/`.
pub(crate) fn path(name: &str) -> PathBuf {
    Path::new(env!("LB_ROOT")).join("tests/suites/conformance/wire").join(name)
}

impl Records {
    /// Loads all record files and configurations.
    pub(crate) fn load() -> Self {
        let files: Vec<File> = read_files("records", "txt")
            .map(|(path, text)| format::parse(path, &text).unwrap_or_else(|error| panic!("{error}")))
            .collect();
        let mut names = BTreeSet::new();
        for case in files.iter().flat_map(|file| &file.cases) {
            assert!(names.insert(&case.name), "two cases are named {}", case.name);
        }
        let stem = |path: &Path| path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
        let configs = read_files("configs", "cfg").map(|(path, text)| (stem(&path), text)).collect();
        Self { files, configs }
    }

    /// Returns the record files, sorted by name.
    pub(crate) fn files(&self) -> &[File] {
        &self.files
    }

    /// Returns all cases, in file order.
    pub(crate) fn cases(&self) -> impl Iterator<Item = &Case> {
        self.files.iter().flat_map(|file| &file.cases)
    }

    /// Returns the cases selected by `LB_WIRE_CASE`, or all of them if it is unset.
    pub(crate) fn selected(&self) -> Vec<&Case> {
        let text = env::var("LB_WIRE_CASE").unwrap_or_default();
        self.cases().filter(|case| case.name.contains(&text)).collect()
    }

    /// Returns the contents of `configs/NAME.cfg`.
    pub(crate) fn config(&self, name: &str) -> Option<&str> {
        self.configs.get(name).map(String::as_str)
    }

    /// Discards the recorded outcomes of the selected cases.
    pub(crate) fn clear_recordings(&mut self) {
        let text = env::var("LB_WIRE_CASE").unwrap_or_default();
        for case in self.files.iter_mut().flat_map(|file| &mut file.cases) {
            if case.name.contains(&text) {
                case.record = None;
            }
        }
    }

    /// Stores `results` as the recorded outcomes and rewrites the files.
    pub(crate) fn write(&mut self, results: &Results, version: &str) {
        for file in &mut self.files {
            for case in &mut file.cases {
                match results.get(&case.name) {
                    Some(Ok(outcome)) => case.record = Some((format!("haproxy {version}"), outcome.clone())),
                    Some(Err(error)) => panic!("{}: {error}", case.name),
                    None => {}
                }
            }
            fs::write(&file.path, format::render(file)).expect("writing the record");
        }
    }
}

/// Returns the path and contents of each file in a directory with the given extension, sorted by
/// name.
fn read_files(folder: &str, extension: &str) -> impl Iterator<Item = (PathBuf, String)> {
    let folder = fs::read_dir(path(folder)).expect("listing a directory of tests/suites/conformance/wire");
    let mut paths: Vec<PathBuf> = folder.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|e| e == extension));
    paths.sort();
    paths.into_iter().map(|path| {
        let text = fs::read_to_string(&path).expect("reading a file of tests/suites/conformance/wire");
        (path, text)
    })
}
