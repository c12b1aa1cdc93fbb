# Installs lb's build dependencies: Rust, and the compilers for C and C++. If that would need a password,
# prints the command to run instead. Sourced from the repository root by examples/run, tests/run and .ci/run.

# as_root COMMAND...: runs COMMAND as root, and fails rather than prompting for a password.
as_root() {
    if [ "$(id -u)" -eq 0 ]; then "$@"; else sudo -n "$@" 2>/dev/null; fi
}

# install_packages PACKAGE...: installs Debian packages, without starting their services (RUNLEVEL=1).
install_packages() (
    # Indexing the manual pages can take minutes, so leave it to man-db's daily job.
    marker=/var/lib/man-db/auto-update
    if [ -e $marker ] && as_root rm $marker; then trap 'as_root touch $marker' EXIT; fi
    as_root env DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 \
        apt-get install -q -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io "$@"
)

# Checks cargo against the workspace's rust-version. Debian's cargo may be too old.
cargo_is_new_enough() {
    local needed found
    needed=$(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml)
    found=$(cargo --version 2>/dev/null | cut -d ' ' -f 2)
    [ -n "$found" ] && [ "$(printf '%s\n' "$needed" "$found" | sort -V | head -1)" = "$needed" ]
}

# Prints the missing Debian packages. The C compiler also needs libc's headers, and AWS-LC's libssl is written in C++.
missing_packages() {
    echo 'int main(void) { return 0; }' | cc -include stdlib.h -x c -o /dev/null - 2>/dev/null || echo gcc libc6-dev
    "${CXX:-c++}" -fsyntax-only -include cstddef -x c++ /dev/null 2>/dev/null || echo g++
    cargo_is_new_enough || command -v rustup >/dev/null || command -v curl >/dev/null || echo curl ca-certificates
}

# require_packages PACKAGE...: installs Debian packages without which the build would fail.
require_packages() {
    echo "$0: installing build dependencies: $*" >&2
    { as_root apt-get update -q && install_packages "$@"; } >&2 && return
    echo "$0: cannot install the packages; run this (or your distribution's equivalent), then try again:" >&2
    echo "    sudo apt-get update && sudo apt-get install $*" >&2
    return 1
}

# Prints the directory that Cargo builds into.
target_directory() {
    cargo metadata --format-version 1 --no-deps | sed -n 's/.*"target_directory":"\([^"]*\)".*/\1/p'
}

prepare_toolchain() {
    local packages
    [ ! -d "${CARGO_HOME:-$HOME/.cargo}/bin" ] || PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
    packages=$(missing_packages | xargs)
    # shellcheck disable=SC2086 # one word per package
    [ -z "$packages" ] || require_packages $packages || return
    cargo_is_new_enough && return
    if command -v rustup >/dev/null; then
        echo "$0: updating Rust" >&2
        rustup update stable >&2 && cargo_is_new_enough && return
        echo "$0: lb needs Rust $(sed -n 's/^rust-version = "\(.*\)"/\1/p' Cargo.toml) or later: rustup update stable && rustup default stable" >&2
        return 1
    fi
    echo "$0: installing Rust with rustup, for the current user only" >&2
    if curl --proto '=https' --tlsv1.2 -sSf https://sh.rustup.rs | sh -s -- -y -q --profile minimal --no-modify-path >&2; then
        PATH="${CARGO_HOME:-$HOME/.cargo}/bin:$PATH"
        cargo_is_new_enough && return
    fi
    echo "$0: cannot install Rust; follow the instructions at https://rustup.rs, then try again" >&2
    return 1
}
