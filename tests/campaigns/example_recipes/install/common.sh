# shellcheck shell=bash
# Functions for the scripts in this directory. Source it from the repository's root.
source packaging/toolchain.sh

COUNTERPARTS=$(realpath -m "${CARGO_TARGET_DIR:-target}/counterparts")
export COUNTERPARTS

# debian_packages PACKAGE...: installs the packages, unless all are present.
debian_packages() {
    [ "$(dpkg-query -W -f '${db:Status-Status}\n' "$@" 2>/dev/null | grep -cx installed)" -lt $# ] || return 0
    as_root apt-get update -q && install_packages "$@"
}
