# Development tasks. Needs just 1.40 or later. `.ci/run` runs the complete CI pipeline.
# `just --list` shows only the last comment line above a recipe, so that line is the summary.

# Compare lb with HAProxy on its own tests, on generated cases and on real configurations.
mod compare "tests/campaigns/compare.just"

# Test reloads, pushes, servers and modules under load and with faults.
mod proxy "tests/campaigns/proxy.just"

# Test and measure VIP failover in network namespaces (needs root).
mod vip "tests/campaigns/vip.just"

# Measure CPU time, memory and latency beside HAProxy and nginx.
mod bench "tests/campaigns/bench/recipe.just"

# Test the packages on whole machines, and the build with the system's OpenSSL.
mod platform "tests/campaigns/platform.just"

_list:
    @just --list --unsorted

# Check formatting, run clippy and run the tests. Changes no files.
verify:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets --features lb-fuzz/engine -- -D warnings
    tests/run

# Format the code and apply clippy's suggested fixes.
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --features lb-fuzz/engine --fix --allow-dirty --allow-staged

# Lint the shell, Python, JavaScript and Lua scripts (needs tests/support/counterparts).
lint:
    .ci/lint

# Run the complete CI pipeline. Installs missing Debian packages.
ci:
    .ci/run

# Check the dependencies' licences, sources and security advisories (deny.toml).
audit:
    .ci/dependencies --strict

# Build the manual as a searchable site in target/manual/html, and check its links.
manual:
    packaging/site/build

# Download the reference HAProxy 3.2, its regression tests and vtest into target/oracle.
oracle:
    tests/oracle

# Record what the release LB stores as format NUMBER, for the suite `formats` (needs pebble, psql and lb-example-db beside LB).
record-format NUMBER LB:
    tests/suites/formats/run record {{NUMBER}} {{LB}}

# Run COUNT cluster simulations with seeds from FIRST, and print the situations that they covered.
sim COUNT="10000" FIRST="0":
    LB_SIM_COUNT={{COUNT}} LB_SIM_SEED={{FIRST}} tests/run --release -p lb-cluster --include-ignored --nocapture sim::tests::nothing
    LB_HEALTH_SEEDS=20 tests/run --release -p lb-cluster --include-ignored health::tests::simulation::

# Compare runtime overrides with their model on COUNT histories of each kind, with seeds from FIRST.
sim-overrides COUNT="10000" FIRST="0":
    LB_SIM_COUNT={{COUNT}} LB_SIM_SEED={{FIRST}} cargo test -p lb-overrides simulation

# Run a fuzz target for SECONDS; `frames` is the HTTP/2 target (needs cargo-fuzz).
fuzz TARGET="configuration" SECONDS="3600" *ARGUMENTS:
    mkdir -p fuzz/corpus/{{TARGET}}
    [ {{TARGET}} != configuration ] || cp haproxy-cfg-parser/tests/cases/*.cfg fuzz/corpus/configuration/
    cargo run -q --release -p haproxy-cfg-parser --example words > fuzz/corpus/words.dict
    RUSTC_BOOTSTRAP=1 cargo fuzz run -s none --features link,{{ if TARGET == "configuration" { "parser" } else if TARGET =~ "^(spop|fastcgi)$" { "engine" } else { "wire" } }} {{TARGET}} -- \
        -dict=fuzz/corpus/words.dict -max_len=20000 -timeout=60 -max_total_time={{SECONDS}} {{ARGUMENTS}}

# `just instructions --record` updates the baseline. LB_PROGRAM selects a binary that is already built.
# Compare user-space instructions per request with the recorded baseline (needs valgrind).
instructions *ARGUMENTS:
    [ -n "${LB_PROGRAM:-}" ] || cargo build -p lb --release --locked --bin lb
    tests/campaigns/bench/instructions "${LB_PROGRAM:-target/release/lb}" {{ARGUMENTS}}

# Build the binaries for x86-64 and arm64, then the archives, packages and checksums in target/dist (needs micromamba).
release: audit && packages
    bash -ec 'source packaging/tools.sh; install_portable_toolchain; need rpmbuild:rpm dpkg-deb:dpkg' release
    packaging/optimise
    packaging/build arm64
    packaging/build openssl

# The Debian packages are built as part of a release.
alias deb := release

# Package the binaries that packaging/build has built.
packages:
    packaging/release --all

# Lint, install and run what is in target/dist (needs root). CHECKS are contents, lint, install, upgrade, glibc and arm64.
check-release *CHECKS:
    tests/campaigns/packages/run {{CHECKS}}
