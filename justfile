# What `.ci/run` does in one go, in the pieces that a developer repeats.

# All recipes.
default:
    @just --list

# Format, lints and tests, changing nothing.
verify:
    cargo fmt --all --check
    cargo clippy --workspace --all-targets -- -D warnings
    tests/run

# Format, and apply the lints' own corrections.
fix:
    cargo fmt --all
    cargo clippy --workspace --all-targets --fix --allow-dirty --allow-staged

# CPU per request and memory beside haproxy and nginx (tests/performance/README.md).
performance *ARGUMENTS:
    LB_DEMAND_TOOLS=1 cargo bench --workspace --bench performance -- {{ARGUMENTS}}

# User instructions per request, beside those recorded; `just instructions --record` records them (needs valgrind).
instructions *ARGUMENTS:
    LB_DEMAND_TOOLS=1 cargo bench --workspace --bench instructions -- {{ARGUMENTS}}

# HAProxy 3.2, vtest and HAProxy's regression tests, which the suites compare with, into target/oracle.
oracle:
    tests/oracle

# COUNT random HTTP/1 exchanges and COUNT conversations on random configurations, compared with HAProxy 3.2.
conversations COUNT="50000" SEED=`date +%s`:
    LB_DEMAND_TOOLS=1 LB_SEED={{SEED}} LB_CONVERSATIONS={{COUNT}} {{optimised}} --test suites -- --nocapture conversations::

# Service discovery against real servers. Without consul, etcd and kube-apiserver on the PATH, micromamba installs them from conda-forge.
registries:
    #!/usr/bin/env bash
    set -euo pipefail
    export PATH="$PATH:$PWD/target/registries/bin"
    hash consul etcd kube-apiserver 2>/dev/null || micromamba create -y -p "$PWD/target/registries" -c conda-forge consul etcd kubernetes-server
    LB_DEMAND_TOOLS=1 tests/run --ignored --jobs 1 features::registries::

# COUNT operations on stick tables made up from a number, by default another each time, with HAProxy 3.2 and lb.
tables COUNT="100000" SEED=`date +%s`:
    LB_DEMAND_TOOLS=1 LB_SEED={{SEED}} LB_OPERATIONS={{COUNT}} {{suites}} --exact tables::random_table_operations_match_haproxy

# HAProxy's own regression tests on lb (tests/regression/README.md).
regression *ARGUMENTS:
    LB_DEMAND_TOOLS=1 cargo test --workspace --test regression -- --run {{ARGUMENTS}}

# Our own .vtc files on HAProxy 3.2 and lb (tests/vtc/README.md).
vtc *ARGUMENTS:
    LB_DEMAND_TOOLS=1 cargo test --workspace --test vtc -- {{ARGUMENTS}}

# CPU time and memory of `-c` on a file of 10,000 rules and 50,000 servers, beside haproxy.
load *ARGUMENTS:
    LB_DEMAND_TOOLS=1 cargo bench --workspace --bench load -- {{ARGUMENTS}}

# A fuzz target (frames is HTTP/2) for SECONDS; needs a nightly toolchain and cargo-fuzz.
fuzz TARGET="configuration" SECONDS="3600" *ARGUMENTS:
    mkdir -p fuzz/corpus/{{TARGET}}
    [ {{TARGET}} != configuration ] || cp haproxy-cfg-parser/tests/cases/*.cfg fuzz/corpus/configuration/
    cargo run -q --release -p haproxy-cfg-parser --example words > fuzz/corpus/words.dict
    cargo +nightly fuzz run -s none {{ if TARGET == "configuration" { "--no-default-features" } else if TARGET == "frames" { "--no-default-features --features wire" } else { "" } }} {{TARGET}} -- \
        -dict=fuzz/corpus/words.dict -max_len=20000 -timeout=60 -max_total_time={{SECONDS}} {{ARGUMENTS}}

# Real files (CORPUS/cases/NAME/haproxy.cfg) with one word changed: haproxy's verdict and the parser's; COUNT 0: the files as they are.
mutation CORPUS *ARGUMENTS:
    cargo test --release --workspace --test mutation -- {{CORPUS}} {{ARGUMENTS}}

# The examples' tiers ended under load, each in turn, twice, behind haproxy and lb (minutes).
stack *ARGUMENTS:
    LB_DEMAND_TOOLS=1 {{measured}} --test stack {{ARGUMENTS}}

# A thousand names over three name servers that lose, delay, cut, forge and reorder.
names:
    {{measured}} --test names

# Servers that are killed under load, and 5,000 that are checked, on haproxy and lb (a minute).
health *ARGUMENTS:
    LB_DEMAND_TOOLS=1 {{measured}} --test health {{ARGUMENTS}}

# Outages of virtual addresses in network namespaces, ROUNDS of each fault, and keepalived's BESIDE them (root; 75 s for each round
# of lb's, and 3 minutes for each of keepalived's). LB_VIP_FAULTS="crash,SIGTERM" runs these alone.
bench-vip ROUNDS="20" BESIDE="5":
    LB_VIP_BESIDE={{BESIDE}} LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::outages::outages

# No move by nodes that have twice too much to do on all cores, with a reload every 10 s (root, wrk).
starve SECONDS="600":
    LB_VIP_SECONDS={{SECONDS}} {{campaign}} vip::starve::

# 2,000 requests a second through the address, whose holder is killed ROUNDS times (root).
under-load ROUNDS="5":
    LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::load::

# 2,000 requests a second to servers, of which the nodes lose sight, and which are killed, ROUNDS times, beside haproxy (root).
farm ROUNDS="5":
    LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::farm::

# Faults of all kinds under traffic, for SECONDS on three nodes and as long on five (root).
soak SECONDS="900":
    LB_VIP_SECONDS={{SECONDS}} {{campaign}} vip::soak::

# A link of the preferred node that comes and goes each second (root).
flap SECONDS="300":
    LB_VIP_SECONDS={{SECONDS}} {{campaign}} vip::flap::

# ROUNDS planned moves under 1,000 connections that exchange all the time (root).
moves ROUNDS="20":
    LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::moves::

# Three nodes of version 0.1, which is built first, replaced by this one node by node under load (root, cmake, minutes).
versions:
    {{campaign}} vip::versions::

# 5,000 handshakes of strangers a second on the port of the nodes (root).
stranger SECONDS="30":
    LB_VIP_SECONDS={{SECONDS}} {{campaign}} vip::stranger::

# Campaigns and measurements run optimised builds, with their output visible.
optimised := "cargo test --release --workspace"
suites := optimised + " --test suites -- --nocapture --test-threads 1"
measured := "tests/run --release --include-ignored --nocapture --jobs 1"
campaign := "LB_DEMAND_TOOLS=1 " + suites + " --ignored"

# A cluster simulated COUNT times, by the numbers from FIRST on; prints what situations they came to (ARCHITECTURE.md).
sim COUNT="10000" FIRST="0":
    LB_SIM_COUNT={{COUNT}} LB_SIM_SEED={{FIRST}} tests/run --release -p lb-cluster --lib --include-ignored --nocapture sim::tests::nothing

# A hundred reloads, and handovers, under 5,000 requests per second: failures, p99, memory, sockets (minutes, a quiet machine).
reloads *ARGUMENTS:
    LB_DEMAND_TOOLS=1 {{measured}} --test reloads {{ARGUMENTS}}

# What a node of a cluster costs while nothing happens: time, wakes, memory (a minute after the build, on a machine with nothing else to do).
rest:
    cargo build --profile shipped --locked --bin lb
    LB_PROGRAM="$PWD/target/shipped/lb" {{campaign}} cluster::rest::

# How long a command takes in a cluster of three, on an otherwise idle machine.
latency:
    {{campaign}} shared::latency::

# A limit of so many requests a second on three nodes, under as many as they take.
limits LIMIT="1000":
    LB_LIMIT={{LIMIT}} {{campaign}} shared::tables::a_rate_holds

# lb with AWS-LC in the place of OpenSSL (target/aws-lc/release/lb), and the suites of TLS on it. The two tests that are left out
# look for a line that OpenSSL prints of a response, and for the number that it gives an error.
aws-lc *ARGUMENTS:
    cargo build --release --features aws-lc --bin lb --target-dir target/aws-lc
    cargo test --release -p lb-core --features aws-lc --lib --target-dir target/aws-lc -- --skip certificate_responses_match_haproxy
    LB_PROGRAM="$PWD/target/aws-lc/release/lb" tests/run --test tls --skip cleartext_on_a_tls_port {{ARGUMENTS}}

# Everything, as the gate does; installs Debian packages when they are missing.
ci:
    .ci/run

# What users install: the program, an archive, Debian packages and checksums, in target/dist.
release:
    cargo build --profile shipped --locked --bin lb
    packaging/release

# The recipe's earlier name: packages come with the rest of a release.
alias deb := release

# The Debian packages under systemd, in a container that tests/systemd/run makes (root, debootstrap, systemd-container, minutes).
systemd:
    cargo build --release --locked --bin lb
    tests/systemd/run

# The container image, in the ways of HAProxy's official one; ENGINE=podman takes another than docker.
image:
    cargo build --release --locked --bin lb
    tests/image
