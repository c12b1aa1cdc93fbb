//! Compiles AWS-LC's libssl. The upstream `aws-lc-sys` crate ships its sources but can only build
//! them with CMake.

use std::path::{Path, PathBuf};
use std::{env, fs};

fn main() {
    let (prefix, bindings) = find_libcrypto();
    let include = PathBuf::from(build_metadata(&prefix, "INCLUDE"));
    // Locate the libssl sources relative to the bindings file, which is in the `src` directory of the
    // `aws-lc-sys` crate.
    let sources = bindings.ancestors().nth(2).map(|home| home.join("aws-lc/ssl")).unwrap_or_default();
    let mut files: Vec<PathBuf> = fs::read_dir(&sources)
        .unwrap_or_else(|error| panic!("{}: {error}", sources.display()))
        .filter_map(|entry| Some(entry.ok()?.path()))
        .filter(|file| is_library(file))
        .collect();
    files.sort();
    let mut build = cc::Build::new();
    if env::var("OPT_LEVEL").is_ok_and(|level| level != "0") {
        build.define("NDEBUG", None);
    }
    build
        .cpp(true)
        // libssl does not need the C++ runtime.
        .cpp_link_stdlib(None)
        .std("c++14")
        .include(&include)
        .include(&sources)
        .define("BORINGSSL_IMPLEMENTATION", None)
        .define("BORINGSSL_PREFIX", prefix.as_str())
        .flags(["-fno-exceptions", "-fno-rtti", "-fvisibility=hidden", "-Wno-unused-parameter"]);

    // The library's only switch for this check does not apply to TLS 1.3. `key_usage.cc` explains the replacement.
    let (tls_1_3, others): (Vec<_>, Vec<_>) = files.iter().partition(|file| file.ends_with("tls13_both.cc"));
    let lenient = build
        .clone()
        .files(tls_1_3)
        .file("key_usage.cc")
        .define("ssl_cert_check_key_usage", "accept_any_key_usage")
        .compile_intermediates();
    let header = precompile_header(build.clone());
    build.flag("-include").flag(header).files(others).objects(lenient).compile("aws_lc_tls");
    println!("cargo:include={}", include.display());
    println!("cargo:conf={}", build_metadata(&prefix, "CONF"));
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed=key_usage.cc");
    println!("cargo:rerun-if-changed=common.h");
}

/// Precompiles `common.h`, which halves the time of an unoptimised build. Returns the path to include.
fn precompile_header(mut build: cc::Build) -> PathBuf {
    let header = PathBuf::from(env::var_os("OUT_DIR").expect("Cargo sets OUT_DIR")).join("common.h");
    fs::copy("common.h", &header).expect("OUT_DIR is writable");
    let compiled = build.flags(["-x", "c++-header"]).file(&header).compile_intermediates();
    fs::rename(&compiled[0], header.with_extension("h.gch")).expect("OUT_DIR is writable");
    header
}

/// Returns libcrypto's symbol prefix and the path of its Rust bindings. The prefix is the Cargo `links` name
/// of the upstream `aws-lc-sys` crate.
fn find_libcrypto() -> (String, PathBuf) {
    let found = env::vars_os().find_map(|(name, value)| {
        let prefix = name.to_str()?.strip_prefix("DEP_AWS_LC_")?.strip_suffix("_BINDINGS")?;
        Some((format!("aws_lc_{}", prefix.to_lowercase()), value.into()))
    });
    found.expect("aws-lc-sys exports the location of its bindings")
}

/// Returns the metadata value that libcrypto's build script exported under `key`.
fn build_metadata(prefix: &str, key: &str) -> String {
    let name = format!("DEP_{}_{key}", prefix.to_uppercase());
    env::var(&name).unwrap_or_else(|error| panic!("{name}: {error}"))
}

/// Returns whether `file` is a C++ source of the library, excluding its tests.
fn is_library(file: &Path) -> bool {
    let stem = file.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    file.extension().is_some_and(|end| end == "cc") && !stem.ends_with("_test")
}
