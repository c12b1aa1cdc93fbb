# Test the packages on whole machines, and the build with AWS-LC.

set working-directory := "../.."

import "common.just"
import "machines/recipe.just"

_list:
    @just --list platform

# Two tests are skipped because they expect OpenSSL's output: a line in its dump of an OCSP response, and an
# error number. `tls::library` and `tls::legacy` need OpenSSL's providers, configuration file and old algorithms.
# Build lb with AWS-LC instead of OpenSSL (target/aws-lc/release/lb) and run the TLS suites on it.
aws-lc *ARGUMENTS:
    cargo build -p lb --release --features aws-lc --bin lb --target-dir target/aws-lc
    cargo test --release -p lb-core -p lb-engine -p lb-tls -p lb-proxy -p lb-acme --features lb-core/aws-lc --lib --target-dir target/aws-lc -- --skip certificate_responses_match_haproxy
    LB_PROGRAM="$PWD/target/aws-lc/release/lb" tests/run --test tls --skip cleartext_on_a_tls_port --skip tls::library:: --skip tls::legacy:: {{ARGUMENTS}}
