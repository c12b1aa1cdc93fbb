# Test and measure VIP failover in network namespaces (needs root).

set working-directory := "../.."

import "common.just"

_list:
    @just --list vip --unsorted

# Injects each fault ROUNDS times for lb (75 s per round) and BESIDE times for keepalived (3 minutes per
# round). LB_VIP_FAULTS="crash,SIGTERM" selects faults.
# Measure VIP failover time in network namespaces and compare it with keepalived (needs root).
failover-time ROUNDS="20" BESIDE="5":
    LB_VIP_BESIDE={{BESIDE}} LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::outages::outages

# A round takes fifteen minutes. LB_VIP_FAULTS="machine dies,worker crash" selects rows.
# Print a table of outages and broken connections for lb and keepalived, in every disturbance (needs root).
compare-keepalived ROUNDS="3":
    LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::keepalived_comparison::

# tests/campaigns/generated_histories/README.md lists the ARGUMENTS. FIRST defaults to a seed that has never been used.
# Compare a disturbed cluster with one undisturbed HAProxy 3.2 on COUNT generated histories (needs root).
generated-histories COUNT="500" FIRST=`date +%s0` *ARGUMENTS="": _build-unless-given
    target/counterparts/bin/aioquic-python tests/campaigns/generated_histories/run --first {{FIRST}} --seeds {{COUNT}} --jobs 4 \
        --haproxy "${LB_ORACLE:-target/oracle}/bin/haproxy" --lb "${LB_PROGRAM:-target/release/lb}" {{ARGUMENTS}}

# Cut the holder's power ROUNDS times under verified streams, move them, and time 10,000 sessions (needs root).
session-failover ROUNDS="200":
    LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::sessions::campaigns::

# Pause the holder ROUNDS times under verified streams; two HOSTS form a pair (needs root).
holder-pauses ROUNDS="100" HOSTS="3":
    LB_VIP_ROUNDS={{ROUNDS}} LB_VIP_HOSTS={{HOSTS}} {{campaign}} vip::sessions::pauses::campaigns::

# Check that twofold CPU overload, with a reload every 10 s, causes no failover (needs root and wrk).
cpu-starvation SECONDS="600":
    LB_VIP_SECONDS={{SECONDS}} {{campaign}} vip::cpu_starvation::

# Kill the VIP holder ROUNDS times under 2,000 requests per second (needs root).
crash-under-load ROUNDS="5":
    LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::crash_under_load::

# The load is 2,000 requests per second.
# Cut nodes off from their servers and kill servers, ROUNDS times, and compare with HAProxy (needs root).
backend-faults ROUNDS="5":
    LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::backend_faults::

# Inject all kinds of faults under traffic, for SECONDS on three nodes and again on five (needs root).
soak SECONDS="900":
    LB_VIP_SECONDS={{SECONDS}} {{campaign}} vip::soak::

# The layouts run side by side. LB_VIP_FAULTS="crash,cloned" selects faults.
# Inject ROUNDS faults into each of three nodes, two nodes with a witness, and a pair (needs root).
faults-by-layout ROUNDS="80":
    LB_DEMAND_TOOLS=1 LB_VIP_ROUNDS={{ROUNDS}} {{optimised}} --test suites -- --nocapture --test-threads 3 --ignored vip::faults_by_layout::

# micromamba installs etcd, kube-apiserver and kubectl from conda-forge if they are not on the PATH.
# Run kubectl on three nodes against a real API server behind their VIP, through crashes and moves (needs root).
kubernetes:
    #!/usr/bin/env bash
    set -euo pipefail
    export PATH="$PWD/target/kubernetes/bin:$PATH"
    hash etcd kube-apiserver kubectl 2>/dev/null || micromamba create -y -p "$PWD/target/kubernetes" -c conda-forge etcd kubernetes-server kubernetes-client
    LB_DEMAND_TOOLS=1 tests/run --ignored --nocapture vip::kubernetes::

# Run the cluster tests whose names contain FILTER on a pair and on its lone survivor (needs root; takes minutes).
suites-on-pair FILTER="":
    LB_TEST_FILTER="{{FILTER}}" {{campaign}} vip::pair::layouts::

# Flap the preferred node's link every second (needs root).
link-flapping SECONDS="300":
    LB_VIP_SECONDS={{SECONDS}} {{campaign}} vip::link_flapping::

# Run ROUNDS planned VIP handovers with 1,000 busy connections (needs root).
planned-moves ROUNDS="20":
    LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::moves::

# Build lb 0.7, then upgrade a cluster under load and a single node by a reload (needs root; takes minutes).
rolling-upgrades:
    {{campaign}} vip::rolling_upgrades:: reloads::files_and_commands::versions::

# Flood the cluster port with 5,000 unauthenticated handshakes per second (needs root).
handshake-flood SECONDS="30":
    LB_VIP_SECONDS={{SECONDS}} {{campaign}} vip::handshake_flood::
