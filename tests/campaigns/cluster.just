# Measure a cluster on loopback: idle usage, commands and shared limits.

set working-directory := "../.."

import "common.just"

_list:
    @just --list cluster --unsorted

# Measure an idle cluster node's CPU time, wake-ups and memory (takes a minute; needs an idle machine).
idle-usage:
    cargo build -p lb --profile shipped --locked --bin lb
    LB_PROGRAM="$PWD/target/shipped/lb" {{campaign}} cluster::idle_usage::

# Measure the latency of runtime API commands in a three-node cluster (needs an idle machine).
command-latency:
    {{campaign}} cluster::replication::latency::

# Measure `lb ctl @sum show stat` with 10,000 servers on three nodes, and the delay from a frozen node.
query-latency:
    {{campaign}} cluster::invited::query_times

# Check a cluster-wide limit of LIMIT requests per second on three nodes under maximum load.
rate-limit LIMIT="1000":
    LB_LIMIT={{LIMIT}} {{campaign}} cluster::replication::tables::a_rate_holds
