# shellcheck shell=bash
# Installs the tools for a release. Sourced from the repository root.
# shellcheck source=/dev/null
source packaging/toolchain.sh

RUST=1.94.0
GCC=14
GLIBC=2.28
OPENSSL=3.0
TOOLCHAIN=${XDG_CACHE_HOME:-$HOME/.cache}/lb/rust-$RUST-gxx-$GCC-glibc-$GLIBC
OLDEST_OPENSSL=${TOOLCHAIN%/*}/openssl-$OPENSSL

fail() {
    echo "$0: $*" >&2
    exit 1
}

# need PROGRAM[:PACKAGE]...: installs the Debian package of each missing program, unless that removes another.
need() {
    local tool missing=()
    for tool; do
        PATH=$PATH:/usr/sbin command -v "${tool%:*}" >/dev/null || missing+=("${tool#*:}")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    as_root apt-get update -q >&2 || true
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -q -y --no-remove --no-install-recommends "${missing[@]}" >&2 ||
        fail "programs are missing; run this, or your distribution's equivalent: sudo apt-get install ${missing[*]}"
}

has_portable_toolchain() {
    [ "$(uname -m)" = x86_64 ] && { [ -e "$TOOLCHAIN/complete" ] || command -v micromamba >/dev/null; }
}

# Installs Rust, and C and C++ compilers for x86-64 and arm64 that link against glibc $GLIBC, from conda-forge.
install_portable_toolchain() {
    has_portable_toolchain || fail "a release needs an x86-64 machine with micromamba on the PATH"
    [ ! -e "$TOOLCHAIN/complete" ] || return 0
    rm -rf "$TOOLCHAIN"
    micromamba create -q -y -p "$TOOLCHAIN" --override-channels -c conda-forge \
        {rust,rust-std-aarch64-unknown-linux-gnu}=$RUST gxx_impl_linux-{64,aarch64}=$GCC \
        sysroot_linux-{64,aarch64}=$GLIBC >&2
    # conda-forge's gcc adds its own directory to the library search path of every program that it links.
    sed -i 's/%{!static:-rpath [^}]*}//' "$TOOLCHAIN"/lib/gcc/*/*/specs
    touch "$TOOLCHAIN/complete"
}

# Installs the OpenSSL against which the package lb-openssl is linked, so that it runs with every later version.
install_oldest_openssl() {
    [ ! -e "$OLDEST_OPENSSL/complete" ] || return 0
    rm -rf "$OLDEST_OPENSSL"
    # Its dependencies include a libgcc, which the linker would prefer to the toolchain's.
    micromamba create -q -y -p "$OLDEST_OPENSSL" --override-channels -c conda-forge --no-deps openssl=$OPENSSL >&2
    touch "$OLDEST_OPENSSL/complete"
}

# Sets the variables of both architectures, so that all builds share their macros and build scripts.
use_portable_toolchain() {
    local machine prefix triple
    install_portable_toolchain
    PATH=$TOOLCHAIN/bin:$PATH
    for machine in x86_64 aarch64; do
        prefix=$machine-conda-linux-gnu triple=${machine}_unknown_linux_gnu
        # With a linker named gcc, rustc would not use lld on x86-64.
        export "CARGO_TARGET_${triple^^}_LINKER=$prefix-cc" "CC_$triple=$prefix-gcc" "CXX_$triple=$prefix-g++" \
            "AR_$triple=$prefix-ar" "RANLIB_$triple=$prefix-ranlib" {C,CXX}"FLAGS_$triple=-fstack-protector-strong"
    done
}

select_toolchain() {
    prepare_toolchain
    if has_portable_toolchain; then
        use_portable_toolchain
    else
        echo "$0: without micromamba on x86-64, the binary will need this machine's version of glibc" >&2
    fi
}

# required_glibc BINARY: prints the oldest version of glibc that can run BINARY.
required_glibc() {
    readelf -W --version-info "$1" | sed -n 's/.*Name: GLIBC_\([0-9][0-9.]*\).*/\1/p' | sort -V | tail -1
}

# check_portable BINARY [openssl]: fails if BINARY needs more than glibc $GLIBC, libgcc and, if named, the system's
# OpenSSL, or if it cannot load Lua's C modules.
check_portable() {
    local glibc libraries='c|m|dl|rt|pthread|gcc_s'
    [ "${2:-}" != openssl ] || libraries+='|ssl|crypto'
    glibc=$(required_glibc "$1")
    printf '%s\n' "$glibc" $GLIBC | sort -VC || fail "$1 needs glibc $glibc, which is newer than $GLIBC"
    if readelf -Wd "$1" | grep -E 'NEEDED|RPATH|RUNPATH|RELR' | grep -vE "\[(lib($libraries)\.so|ld-linux)"; then
        fail "$1 is not portable, because of the entries above"
    fi
    readelf -W --dyn-syms "$1" | grep -w lua_pushstring >/dev/null || fail "$1 does not export Lua's C API"
}
