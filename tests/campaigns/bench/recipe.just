# Measure CPU time, memory and latency beside HAProxy and nginx.

set working-directory := "../../.."

import "../common.just"

_list:
    @just --list bench --unsorted

# Compare CPU time per request and memory with HAProxy and nginx (tests/README.md).
cpu *ARGUMENTS: _build
    set -f; tests/campaigns/bench/cpu target/release/lb {{ARGUMENTS}}

# Measure the binary LB, and rewrite the tables and the chart of docs/performance.md (needs root and an idle machine).
report LB *ARGUMENTS:
    tests/campaigns/bench/report {{LB}} {{ARGUMENTS}}

# Measure a cluster beside HAProxy with keepalived, and rewrite the main table and chart. Needs root and an idle machine.
main-table *ARGUMENTS: _build-with-baseline
    tests/campaigns/bench/report "${LB_PROGRAM:-target/release/lb}" headlines --rounds 7 {{ARGUMENTS}}

# Compare CPU time and memory of `-c` with HAProxy on a file with 10,000 rules and 50,000 servers.
config-check *ARGUMENTS: _build
    tests/campaigns/bench/load target/release/lb {{ARGUMENTS}}

# `just bench worst-loads --corpus DIRECTORY` replays requests through real configurations instead.
# Search for loads under which lb needs more CPU time or memory than HAProxy (needs root).
worst-loads *ARGUMENTS: _build
    set -f; tests/campaigns/bench/cliffs target/release/lb {{ARGUMENTS}}

# Compare memory and CPU time with HAProxy for thousands of backends, certificates and WebSockets.
scale *SCENARIOS: _build
    tests/campaigns/bench/scale target/release/lb {{SCENARIOS}}

# `just bench growth --compare` compares changes and reloads of large sites with HAProxy instead.
# Search for commands, state changes, reloads and scrapes whose cost grows faster than their job (needs root).
growth *ARGUMENTS: _build-unless-given
    set -f; tests/campaigns/bench/growth "${LB_PROGRAM:-target/release/lb}" {{ARGUMENTS}}

# Compare CPU time per request with HAProxy for Lua, SPOE and FastCGI (needs tests/support/counterparts).
extensions *SCENARIOS: _build
    tests/campaigns/bench/extensions target/release/lb {{SCENARIOS}}

# Compare `balance ewma` with HAProxy's algorithms, and UDP load balancing with nginx (needs dnsperf and dnsmasq).
balancing *SCENARIOS: _build
    tests/campaigns/bench/balancing target/release/lb {{SCENARIOS}}

# Compare with HAProxy in overload, and when ports, descriptors or memory run out (needs root; ten minutes).
overload *SCENARIOS: _build
    tests/campaigns/bench/pressure target/release/lb {{SCENARIOS}}

# Compare with HAProxy behind network links: delay, loss, connection tracking and failover (needs root; 20 minutes).
network-links *ARGUMENTS: _build-with-baseline
    set -f; tests/campaigns/bench/link "${LB_PROGRAM:-target/release/lb}" {{ARGUMENTS}}

# Compare CPU time, idle memory and throughput under packet loss with HAProxy over HTTP/3.
http3 *SCENARIOS: _build
    tests/campaigns/bench/http3 target/release/lb {{SCENARIOS}}

# Time the console's first view with 10,000 servers (needs Chromium).
console:
    {{optimised}} --test suites -- --ignored --nocapture management::api::console::
