# shellcheck shell=bash
# Sourced from the repository root by the scripts that need a program from conda-forge.

# conda_prefix PACKAGE VERSION: installs the package under target/tools, once, and prints its directory.
conda_prefix() {
    local prefix=$PWD/target/tools/$1-$2
    if [ ! -e "$prefix/.complete" ]; then
        micromamba create -q -y -p "$prefix" -c conda-forge "$1=$2" >&2 || {
            echo "$0: cannot install $1 $2; this needs micromamba and access to conda-forge" >&2
            return 1
        }
        touch "$prefix/.complete"
    fi
    echo "$prefix"
}
