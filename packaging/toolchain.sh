# What building lb needs, for examples/run and tests/run, which source this file from the top of the tree: Rust, a C compiler,
# make and perl. Whatever is missing is installed where that needs no password; elsewhere the line to type is named.

# as_root COMMAND...: fails where only a password would do.
as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo -n "$@" 2>/dev/null; fi
}

# A cargo that can read this workspace: Debian's own may be older than the manifest's rust-version.
cargo_is_new_enough() {
    local needed found
    needed=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    found=$(cargo --version 2>/dev/null | cut -d ' ' -f 2)
    [ -n "$found" ] && [ "$(printf '%s\n' "$needed" "$found" | sort -V | head -1)" = "$needed" ]
}

# The Debian packages that are missing. A compiler without libc's headers builds nothing, and perl-base lacks modules that
# OpenSSL's build calls.
missing_packages() {
    echo 'int main(void) { return 0; }' | cc -include stdlib.h -x c -o /dev/null - 2>/dev/null || echo gcc libc6-dev
    command -v make >/dev/null || echo make
    perl -MFindBin -MIPC::Cmd -MFile::Compare -e 1 2>/dev/null || echo perl
    cargo_is_new_enough || command -v rustup >/dev/null || command -v curl >/dev/null || echo curl ca-certificates
}

# Prints the directory that Cargo builds into.
target_directory() {
    cargo metadata --format-version 1 --no-deps | sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p'
}

prepare_toolchain() {
    local packages
    [ ! -d "${CARGO_HOME:-$HOME/.cargo}/bin" ] || PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
    packages=$(missing_packages | xargs)
    if [ -n "$packages" ]; then
        echo "$0: installing what building lb needs: $packages" >&2
        # shellcheck disable=SC2086 # one word per package
        if ! { as_root apt-get update -q && as_root env DEBIAN_FRONTEND=noninteractive \
            apt-get install -q -y --no-install-recommends $packages; } >&2; then
            echo "$0: could not; type this (elsewhere than on Debian, with your system's names), then start again:" >&2
            echo "    sudo apt-get update && sudo apt-get install $packages" >&2
            return 1
        fi
    fi
    cargo_is_new_enough && return
    if command -v rustup >/dev/null; then
        echo "$0: bringing Rust up to date" >&2
        rustup update stable >&2 && cargo_is_new_enough && return
        echo "$0: lb needs Rust $(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml) or later: rustup update stable && rustup default stable" >&2
        return 1
    fi
    echo "$0: installing Rust with rustup, for this user alone" >&2
    if curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y -q --profile minimal --no-modify-path >&2; then
        PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
        cargo_is_new_enough && return
    fi
    echo "$0: could not; install Rust as https://rustup.rs says, then start again" >&2
    return 1
}
