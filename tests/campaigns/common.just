# Settings and build steps that every module imports.

# Long-running tests and measurements use release builds and show their output.
optimised := "cargo test --release --workspace"
suites := optimised + " --test suites -- --nocapture --test-threads 1"
measured := "tests/run --release --include-ignored --nocapture --jobs 1"
campaign := "LB_DEMAND_TOOLS=1 " + suites + " --ignored"

_build:
    cargo build -p lb --release --locked --bin lb

_build-with-baseline:
    [ -n "${LB_PROGRAM:-}" ] || cargo build -p lb -p lb-pingora --release --locked --bin lb --example minimal-proxy

_build-unless-given:
    [ -n "${LB_PROGRAM:-}" ] || cargo build -p lb --release --locked --bin lb
