# Compare lb with HAProxy on its own tests, on generated cases and on real configurations.

set working-directory := "../.."

import "common.just"
import "generated/recipe.just"
import "real_configurations/recipe.just"

_list:
    @just --list compare

# Run HAProxy's regression tests on lb (tests/README.md).
regression *ARGUMENTS:
    LB_DEMAND_TOOLS=1 cargo test --workspace --test regression -- --run {{ARGUMENTS}}

# Run lb's .vtc tests on HAProxy 3.2 and on lb (tests/README.md).
vtc *ARGUMENTS:
    LB_DEMAND_TOOLS=1 cargo test --workspace --test vtc -- {{ARGUMENTS}}

# Compare lb with HAProxy 3.2 on COUNT random HTTP/1 exchanges and COUNT with random configurations.
random-http1 COUNT="50000" SEED=`date +%s`:
    LB_DEMAND_TOOLS=1 LB_SEED={{SEED}} LB_CONVERSATIONS={{COUNT}} {{optimised}} --test suites -- --include-ignored --nocapture conformance::conversations::

# Compare lb with HAProxy 3.2 on COUNT random stick table operations. SEED defaults to the current time.
stick-tables COUNT="100000" SEED=`date +%s`:
    LB_DEMAND_TOOLS=1 LB_SEED={{SEED}} LB_OPERATIONS={{COUNT}} {{suites}} --include-ignored --exact rules::stick_tables::random_table_operations_match_haproxy
