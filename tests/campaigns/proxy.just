# Test reloads, pushes, servers and modules under load and with faults.

set working-directory := "../.."

import "common.just"
import "example_recipes/recipe.just"
import "files_and_commands/recipe.just"
import "generated_outages/recipe.just"
import "overrides/recipe.just"
import "service_discovery/recipe.just"
import "soak_modules/recipe.just"
import "spellings/recipe.just"

_list:
    @just --list proxy

# Compare the matching of COUNT random regular expressions with PCRE2's interpreter.
regexes COUNT="1000000":
    LB_REGEX_COUNT={{COUNT}} tests/run --release -p lb-proxy --lib regex::tests::every_stage

# Reports failed requests, p99 latency, memory and sockets. Takes minutes and needs an idle machine.
# Run 100 reloads, and socket handovers, under 5,000 requests per second.
reloads-under-load *ARGUMENTS:
    LB_DEMAND_TOOLS=1 {{measured}} --test reloads {{ARGUMENTS}}

# Runs with different ranges of seeds are independent. `user` and `chroot` need root.
# Check with COUNT random configurations that a reload equals a start and that traffic does not notice it.
random-reloads COUNT="5000" SEED=`date +%s`:
    LB_SEED={{SEED}} LB_RELOAD_SEEDS={{COUNT}} {{optimised}} --test suites -- --include-ignored --nocapture reloads::random::

# Check that harmful pushes are rolled back, and that harmless ones are not, even under noisy load (20 minutes).
push-rollbacks:
    {{optimised}} --test suites -- --ignored --nocapture management::pushes::
