//! Exports Lua's C API from the program, so that scripts can `require` C modules. No other symbol is exported,
//! which lets such a module use the system's OpenSSL beside the one that is linked into lb.

fn main() {
    for prefix in ["lua_", "luaL_", "luaopen_"] {
        println!("cargo::rustc-link-arg-bins=-Wl,--export-dynamic-symbol={prefix}*");
    }
    // The tests start the debug build thousands of times, and relocating it would take a third of each start.
    if std::env::var("PROFILE").is_ok_and(|profile| profile == "debug") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
    println!("cargo::rerun-if-changed=build.rs");
}
