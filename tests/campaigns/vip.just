# Test and measure VIP failover in network namespaces (needs root).

set working-directory := "../.."

import "common.just"
import "automation/recipe.just"
import "compare_keepalived/recipe.just"
import "cpu_starvation/recipe.just"
import "demo_crashes/recipe.just"
import "faults_by_layout/recipe.just"
import "generated_histories/recipe.just"
import "session_failover/recipe.just"
import "vip_soak/recipe.just"

_list:
    @just --list vip

# Injects each fault ROUNDS times for lb (75 s per round) and BESIDE times for keepalived (3 minutes per
# round). LB_VIP_FAULTS="crash,SIGTERM" selects faults.
# Measure VIP failover time in network namespaces and compare it with keepalived (needs root).
failover-time ROUNDS="20" BESIDE="5":
    LB_VIP_BESIDE={{BESIDE}} LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::outages::outages

# Pause the holder ROUNDS times under verified streams; two HOSTS form a pair (needs root).
holder-pauses ROUNDS="100" HOSTS="3":
    LB_VIP_ROUNDS={{ROUNDS}} LB_VIP_HOSTS={{HOSTS}} {{campaign}} vip::sessions::pauses::campaigns::

# Run the cluster tests whose names contain FILTER on a pair and on its lone survivor (needs root; takes minutes).
suites-on-pair FILTER="":
    LB_TEST_FILTER="{{FILTER}}" {{campaign}} vip::pair::layouts::

# Run ROUNDS planned VIP handovers with 1,000 busy connections (needs root).
planned-moves ROUNDS="20":
    LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::moves::

# Build lb 0.8, then upgrade a cluster under load and a single node by a reload (needs root; takes minutes).
rolling-upgrades:
    {{campaign}} vip::rolling_upgrades:: reloads::files_and_commands::versions::
