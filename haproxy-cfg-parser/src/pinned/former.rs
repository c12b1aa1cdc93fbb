//! Reproduces the hashes of a `server` line in the versions that parsed it differently.

use super::{hash, text_without};
use crate::model::{FormatPart, LogFormat, ServerLine};
use crate::raw;
use crate::setting;
use xxhash_rust::xxh3::xxh3_64;

const ADDED_IN_0_2: &[(&str, &str)] = &[
    ("ServerLine", "shard"),
    ("ServerLine", "no_ssl"),
    ("ServerLine", "may_use_ssl"),
    ("ServerLine", "sni"),
    ("ServerLine", "pool_name"),
    ("FormatFlags", "utf8"),
];

/// Returns the hashes of `line` in the versions before 0.4.
pub fn former_hashes(line: &ServerLine) -> Vec<u64> {
    let mut line = line.clone();
    // Versions 0.2 and 0.3 read `hash-key id32` as `hash-key id`.
    line.retain_settings(|key, words| key != setting::HASH_KEY || words != ["id32"]);
    let mut hashes = vec![hash(&line)];

    // Version 0.1 rejects these options, so a line with one of them has been edited since.
    if line.shard == 0 && line.pool_name.is_none() {
        for (_, format) in &mut line.tlvs {
            revert_to_0_1(format);
        }
        hashes.push(xxh3_64(text_without(&line, ADDED_IN_0_2).as_bytes()));
    }
    hashes
}

/// Version 0.1 has no parts for `%o`, and keeps the name in `%(name)` only if flags follow it.
fn revert_to_0_1(format: &mut LogFormat) {
    format.parts.retain(|part| !matches!(part, FormatPart::Alias { name, .. } if name == "o"));
    for part in &mut format.parts {
        if let FormatPart::Alias { name, arg, .. } = part
            && let Some(custom_name) = arg
            && format.text.contains(&format!("%({}){name}", raw::text(custom_name)))
        {
            *arg = None;
        }
    }
}
