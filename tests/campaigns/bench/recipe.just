# Measure CPU time, memory and latency beside HAProxy and nginx.

set working-directory := "../../.."

import "../common.just"

_list:
    @just --list bench

# Compare CPU time per request and memory with HAProxy and nginx (tests/README.md).
cpu *ARGUMENTS: _build
    set -f; tests/campaigns/bench/cpu target/release/lb {{ARGUMENTS}}

# Measure the binary LB, and rewrite the tables and the chart of docs/performance.md (needs root and an idle machine).
report LB *ARGUMENTS:
    tests/campaigns/bench/report {{LB}} {{ARGUMENTS}}

# Measure a cluster beside HAProxy with keepalived, and rewrite the main table and chart. Needs root and an idle machine.
main-table *ARGUMENTS: _build-with-baseline
    tests/campaigns/bench/report "${LB_PROGRAM:-target/release/lb}" headlines --rounds 7 {{ARGUMENTS}}

# Search for loads under which lb needs more CPU time or memory than HAProxy (needs root).
worst-loads *ARGUMENTS: _build
    set -f; tests/campaigns/bench/cliffs target/release/lb {{ARGUMENTS}}

# `just bench growth --compare` compares changes and reloads of large sites with HAProxy instead.
# Search for commands, state changes, reloads and scrapes whose cost grows faster than their job (needs root).
growth *ARGUMENTS: _build-unless-given
    set -f; tests/campaigns/bench/growth "${LB_PROGRAM:-target/release/lb}" {{ARGUMENTS}}

# Compare with HAProxy behind network links and through a VIP (needs root).
network-links *ARGUMENTS: _build-with-baseline
    set -f; tests/campaigns/bench/link "${LB_PROGRAM:-target/release/lb}" {{ARGUMENTS}}
