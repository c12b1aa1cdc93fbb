//! Checks the layering of a crate: no module may refer to a module in a higher layer.

mod source;

use source::{Reference, Source};
use std::io;
use std::path::Path;

/// Checks that no module of a crate refers to a module in a higher layer. Returns one message per violation,
/// with the file, the line and both layers.
///
/// `library` is the path of the crate's `lib.rs`, which may refer to any module. `layers` runs from highest
/// to lowest, and modules in one layer may refer to each other. A submodule such as `log::outlet` may be in a
/// different layer from its parent, even if the parent re-exports its items.
///
/// Every module in `layers` must exist. Every top-level module must have a layer.
///
/// # Errors
/// Fails if a source file cannot be read or tokenised.
pub fn violations(library: &Path, layers: &[&str]) -> io::Result<Vec<String>> {
    let source = Source::read(library)?;
    let mut messages = Vec::new();

    for module in &source.modules {
        if !module.contains("::") && layer_of(layers, module).is_none() {
            messages.push(format!("`{module}` is not assigned to a layer"));
        }
    }

    for module in layers.iter().flat_map(|layer| layer.split_whitespace()) {
        if !source.modules.contains(module) {
            messages.push(format!("module `{module}` does not exist"));
        }
    }

    for Reference { module, path, file, line } in &source.references {
        if let Some(own) = layer_of(layers, module)
            && let Some(other) = layer_of(layers, path)
            && own < other
        {
            let file = file.display();
            messages.push(format!("{file}:{line}: `{module}` (layer {own}) uses `{path}` (layer {other})"));
        }
    }
    Ok(messages)
}

/// Returns the layer of a module or item, using the longest listed prefix of its path. The lowest
/// layer is 1.
fn layer_of(layers: &[&str], path: &str) -> Option<usize> {
    let lists = |layer: &&str| layer.split_whitespace().any(|module| module == path);
    match layers.iter().position(lists) {
        Some(above) => Some(layers.len() - above),
        None => layer_of(layers, path.rsplit_once("::")?.0),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use std::fs;

    const LAYERS: &[&str] = &["roof", "hall log::outlet", "log ground"];

    /// Builds a sample crate and returns its layering violations. `ground` is the source of its module
    /// `ground.rs`, which is in the lowest layer.
    fn found(ground: &str) -> Vec<String> {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
        fs::create_dir(folder.path().join("log")).unwrap();
        write("lib.rs", "mod ground; mod hall; mod log; pub mod roof; pub use roof::{Tile, tiles::Slate};");
        write("ground.rs", ground);
        write("hall.rs", "use crate::{ground, log::{self, outlet}}; use super::log::Line;");
        write("log/mod.rs", "pub mod outlet; pub struct Line; pub(crate) use outlet::Socket;");
        write("log/outlet.rs", "use super::Line; use crate::hall;");
        write("roof.rs", "use crate::hall;");
        let found = violations(&folder.path().join("lib.rs"), LAYERS).unwrap();
        let folder = format!("{}/", folder.path().display());
        found.into_iter().map(|text| text.replace(&folder, "")).collect()
    }

    #[test]
    fn reference_to_a_higher_layer_is_reported() {
        for (ground, name, layer) in [
            ("\nuse crate::hall::Door;", "hall::Door", 2),
            ("\nuse super::{\n  roof::Tile, log};", "roof::Tile", 3),
            ("\nuse crate::Tile;", "roof::Tile", 3),
            ("\nuse crate::Slate;", "roof::tiles::Slate", 3),
            ("\nfn f() { print!(\"{}\", crate::roof::tile()) }", "roof::tile", 3),
            ("\nuse crate::log::outlet::Outlet;", "log::outlet::Outlet", 2),
            ("\nuse crate::log::Socket;", "log::outlet::Socket", 2),
        ] {
            let line = if ground.contains("  ") { 3 } else { 2 };
            assert_eq!(
                found(ground),
                [format!("ground.rs:{line}: `ground` (layer 1) uses `{name}` (layer {layer})")]
            );
        }
    }

    #[test]
    fn unlisted_and_missing_modules_are_reported() {
        let folder = tempfile::tempdir().unwrap();
        let library = folder.path().join("lib.rs");
        fs::write(&library, "mod cellar { fn f() {} }").unwrap();
        assert_eq!(
            violations(&library, &["attic"]).unwrap(),
            ["`cellar` is not assigned to a layer", "module `attic` does not exist"]
        );
    }

    #[test]
    fn tests_strings_and_comments_are_exempt() {
        for ground in [
            "use crate::log::Line; use std::fmt;",
            "/// [`crate::roof`]\nconst TEXT: &str = \"crate::roof::Tile\"; // crate::roof::Tile",
            "#[cfg(test)]\nmod tests { use crate::roof; }",
            "#[cfg(test)]\nmod tests;",
            "#[cfg(test)]\n#[allow(unused)]\nuse crate::roof::Tile;",
        ] {
            assert_eq!(found(ground), [""; 0], "{ground}");
        }
    }
}
