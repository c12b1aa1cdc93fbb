//! Regenerates `src/sys.rs` for a new release of AWS-LC or of the `openssl` crate. Requires
//! libclang. The arguments are the directory of `aws-lc-sys`, followed by the source directories
//! that call the library:
//!
//! ```text
//! cd lb-core/aws-lc
//! R=$(echo ~/.cargo/registry/src/*/)
//! cargo run --example bindings -- $R/aws-lc-sys-0.48.0 $R/openssl-0.10.82/src ../src ../wire/src > sys.rs && mv sys.rs src/sys.rs
//! ```

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// Header files of libssl.
const HEADERS: [&str; 4] = ["ssl", "ssl3", "tls1", "dtls1"];

/// Additional types to generate: argument types, macro-generated types, and types that are opaque
/// in libcrypto's bindings.
const EXTRA_TYPES: [&str; 7] = [
    "SRTP_PROTECTION_PROFILE",
    "SSL_client_hello_cb_fn",
    "SSL_psk_client_cb_func",
    "SSL_psk_server_cb_func",
    "srtp_protection_profile_st",
    "stack_st_SRTP_PROTECTION_PROFILE",
    "stack_st_SSL_CIPHER",
];

/// Substrings that identify a symbol as TLS-related.
const TLS_NAME_MARKERS: [&str; 6] = ["SSL", "ssl", "TLS", "PSK", "SRTP", "OPENSSL"];

const HEAD: &str = "//! What `ssl.h` of AWS-LC declares and callers use, as `examples/bindings.rs` writes it; the rest is the other half's.
#![allow(missing_docs, non_camel_case_types, non_snake_case, non_upper_case_globals)]

pub use crypto::*;
";

fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = env::args_os().skip(1).map(PathBuf::from);
    let library = arguments.next().ok_or("the first argument is the folder of aws-lc-sys")?;
    let mut used = BTreeSet::new();
    for folder in arguments {
        collect_identifiers(&folder, &mut used)?;
    }
    let mut declared = BTreeSet::new();
    for header in HEADERS {
        let file = library.join(format!("aws-lc/include/openssl/{header}.h"));
        declared.extend(identifiers(&fs::read_to_string(file)?).map(str::to_owned));
    }
    let other = fs::read_to_string(library.join("src/x86_64_unknown_linux_gnu_crypto.rs"))?;
    let defined = |line: &str| {
        let kinds = ["pub fn ", "pub const ", "pub type ", "pub struct ", "pub union "];
        let rest = kinds.iter().find_map(|kind| line.trim_start().strip_prefix(kind))?;
        identifiers(rest).next().map(str::to_owned)
    };
    let other: BTreeSet<String> = other.lines().filter_map(defined).collect();
    let is_wanted = |name: &&String| !other.contains(*name) && TLS_NAME_MARKERS.iter().any(|mark| name.contains(mark));
    let wanted = used.intersection(&declared).filter(is_wanted).map(String::as_str);
    let bindings = wanted.chain(EXTRA_TYPES).fold(builder(&library), bindgen::Builder::allowlist_item);
    println!("{HEAD}\n{}", bindings.generate()?);
    Ok(())
}

fn builder(library: &Path) -> bindgen::Builder {
    bindgen::Builder::default()
        .header(library.join("include/rust_wrapper.h").to_string_lossy())
        .clang_arg(format!("-I{}", library.join("include").display()))
        .clang_arg(format!("-I{}", library.join("aws-lc/include").display()))
        .clang_arg("-DAWS_LC_RUST_INCLUDE_SSL")
        .allowlist_recursively(false)
        .default_macro_constant_type(bindgen::MacroTypeVariation::Signed)
        .derive_default(true)
        .disable_header_comment()
        .generate_comments(false)
        .layout_tests(false)
        .merge_extern_blocks(true)
}

/// Collects the identifiers of all Rust sources under `folder`.
fn collect_identifiers(folder: &Path, all: &mut BTreeSet<String>) -> Result<(), Box<dyn Error>> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() {
            collect_identifiers(&path, all)?;
        } else if path.extension().is_some_and(|end| end == "rs") {
            all.extend(identifiers(&fs::read_to_string(path)?).map(str::to_owned));
        }
    }
    Ok(())
}

fn identifiers(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}
