# Test the packages, the container image and the builds with other TLS libraries.

set working-directory := "../.."

import "common.just"

_list:
    @just --list platform --unsorted

# Test the packages on a QEMU guest and two containers (needs root; tests/README.md).
machines *SCENARIOS: _build
    tests/campaigns/machines/run {{SCENARIOS}}

# Run the scenarios of `machines` that install, exchange and remove the packages.
systemd: (machines "packages haproxy service")

# Run the scenario of `machines` that upgrades the packages of 0.7 under load.
upgrade: (machines "upgrade")

# Test that the container image is a drop-in for HAProxy's official one. ENGINE=podman replaces docker.
image: _build
    tests/campaigns/packages/image

# Two tests are skipped because they expect OpenSSL's output: a line in its dump of an OCSP response, and an
# error number. `tls::library` and `tls::legacy` need OpenSSL's providers, configuration file and old algorithms.
# Build lb with AWS-LC instead of OpenSSL (target/aws-lc/release/lb) and run the TLS suites on it.
aws-lc *ARGUMENTS:
    cargo build -p lb --release --features aws-lc --bin lb --target-dir target/aws-lc
    cargo test --release -p lb-core -p lb-engine -p lb-tls -p lb-proxy -p lb-acme --features lb-core/aws-lc --lib --target-dir target/aws-lc -- --skip certificate_responses_match_haproxy
    LB_PROGRAM="$PWD/target/aws-lc/release/lb" tests/run --test tls --skip cleartext_on_a_tls_port --skip tls::library:: --skip tls::legacy:: {{ARGUMENTS}}

# Build lb on the system's OpenSSL (target/system-openssl/release/lb) and run the TLS and HTTP/3 suites on it.
system-openssl:
    OPENSSL_NO_VENDOR=1 cargo build -p lb --release --locked --bin lb --target-dir target/system-openssl
    LB_PROGRAM="$PWD/target/system-openssl/release/lb" .ci/builds system-openssl
