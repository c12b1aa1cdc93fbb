# Compare lb with HAProxy on its own tests, on generated cases and on real configurations.

set working-directory := "../.."

import "common.just"

_list:
    @just --list compare --unsorted

# Run HAProxy's regression tests on lb (tests/README.md).
regression *ARGUMENTS:
    LB_DEMAND_TOOLS=1 cargo test --workspace --test regression -- --run {{ARGUMENTS}}

# Run lb's .vtc tests on HAProxy 3.2 and on lb (tests/README.md).
vtc *ARGUMENTS:
    LB_DEMAND_TOOLS=1 cargo test --workspace --test vtc -- {{ARGUMENTS}}

# Compare lb with HAProxy 3.2 on COUNT random HTTP/1 exchanges and COUNT with random configurations.
random-http1 COUNT="50000" SEED=`date +%s`:
    LB_DEMAND_TOOLS=1 LB_SEED={{SEED}} LB_CONVERSATIONS={{COUNT}} {{optimised}} --test suites -- --include-ignored --nocapture conformance::conversations::

# tests/campaigns/generated/README.md lists the generators. FIRST defaults to a seed that has never been used.
# Compare lb with HAProxy 3.2 on COUNT generated cases, and shrink the differences (needs root).
generated GENERATOR COUNT="5000" FIRST=`date +%s000` *ARGUMENTS="": _build-unless-given
    target/counterparts/bin/h2-python tests/campaigns/generated/run {{GENERATOR}} --first {{FIRST}} --seeds {{COUNT}} --shrink \
        --haproxy "${LB_ORACLE:-target/oracle}/bin/haproxy" --lb "${LB_PROGRAM:-target/release/lb}" {{ARGUMENTS}}

# Compare lb with HAProxy 3.2 on COUNT random stick table operations. SEED defaults to the current time.
stick-tables COUNT="100000" SEED=`date +%s`:
    LB_DEMAND_TOOLS=1 LB_SEED={{SEED}} LB_OPERATIONS={{COUNT}} {{suites}} --include-ignored --exact rules::stick_tables::random_table_operations_match_haproxy

# Compare responses, log lines and counters with HAProxy 3.2 on CORPUS/cases/*/haproxy.cfg (needs root).
real-configurations CORPUS *NAMES: _build-unless-given
    set -f; tests/campaigns/real_configurations/compare "${LB_PROGRAM:-target/release/lb}" {{quote(CORPUS)}} {{NAMES}}
