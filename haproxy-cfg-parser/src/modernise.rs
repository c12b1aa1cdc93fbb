//! Migration of old configurations: rewrites lines that use removed keywords and leaves all other
//! lines unchanged.

use crate::context::Edit;
use crate::lex::Document;
use crate::model::Place;
use crate::parse::parse_with_edits;
use crate::{Diagnostic, Source, World};
use std::collections::HashMap;

/// Rewrites removed keywords that have an exact modern equivalent.
///
/// Returns the rewritten files and diagnostics that refer to the original files. Each rewritten line gets a
/// warning that shows its replacement. Each line without an exact equivalent gets an error.
pub fn modernise(sources: &[Source], world: &dyn World) -> (Vec<Source>, Vec<Diagnostic>) {
    let (diagnostics, edits) = parse_with_edits(sources, world);
    let mut edits_by_line: HashMap<&Place, Vec<&Edit>> = HashMap::new();
    for (place, edit) in &edits {
        edits_by_line.entry(place).or_default().push(edit);
    }
    for edits in edits_by_line.values_mut() {
        edits.sort_by_key(|edit| edit.start());
    }

    let written = rewrite(sources, |place, line, out| {
        let edits = edits_by_line.get(place).map(Vec::as_slice).unwrap_or_default();
        apply(edits, line, out);
    });
    (written, diagnostics)
}

/// Returns rewritten copies of `sources`. `write` is called for each line and produces its replacement. Line
/// endings are preserved.
pub(crate) fn rewrite(sources: &[Source], write: impl Fn(&Place, &[u8], &mut Vec<u8>)) -> Vec<Source> {
    let rewrite_file = |source: &Source| {
        let mut bytes = Vec::with_capacity(source.bytes.len());
        for (index, line) in Document::new(&source.bytes).lines.iter().enumerate() {
            let place = Place { file: source.name.clone(), line: index as u32 + 1 };
            write(&place, line.body, &mut bytes);
            bytes.extend_from_slice(line.ending);
        }
        Source { name: source.name.clone(), bytes }
    };
    sources.iter().map(rewrite_file).collect()
}

/// Writes `line` to `out` with `edits` applied. The edits must be sorted and must not overlap.
fn apply(edits: &[&Edit], line: &[u8], out: &mut Vec<u8>) {
    let indent = line.iter().take_while(|byte| byte.is_ascii_whitespace()).count();
    let mut written = 0;
    for edit in edits {
        let (start, end, text) = match edit {
            Edit::Replace((start, end), text) => (*start as usize, *end as usize, text.as_str()),
            Edit::Comment => (indent, indent, "# "),
        };
        let Some(kept) = line.get(written..start) else { continue };
        out.extend_from_slice(kept);
        out.extend_from_slice(&crate::raw::bytes(text));
        written = end;
    }
    out.extend_from_slice(line.get(written..).unwrap_or_default());
}
