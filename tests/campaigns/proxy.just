# Test reloads, pushes, servers and modules under load and with faults.

set working-directory := "../.."

import "common.just"

_list:
    @just --list proxy --unsorted

# Reports failed requests, p99 latency, memory and sockets. Takes minutes and needs an idle machine.
# Run 100 reloads, and socket handovers, under 5,000 requests per second.
reloads-under-load *ARGUMENTS:
    LB_DEMAND_TOOLS=1 {{measured}} --test reloads {{ARGUMENTS}}

# Runs with different ranges of seeds are independent. `user` and `chroot` need root.
# Check with COUNT random configurations that a reload equals a start and that traffic does not notice it.
random-reloads COUNT="5000" SEED=`date +%s`:
    LB_SEED={{SEED}} LB_RELOAD_SEEDS={{COUNT}} {{optimised}} --test suites -- --include-ignored --nocapture reloads::random::

# Check the four rules for files, commands and rollbacks with COUNT random sequences on one node, and a twentieth as many on three.
files-and-commands COUNT="1000" FIRST="0": _build-unless-given
    tests/campaigns/files_and_commands/run "${LB_PROGRAM:-target/release/lb}" --first {{FIRST}} --seeds {{COUNT}} --jobs 12
    tests/campaigns/files_and_commands/run "${LB_PROGRAM:-target/release/lb}" --first {{FIRST}} --seeds $(({{COUNT}} / 20)) --jobs 4 --nodes 3

# Check that harmful pushes are rolled back, and that harmless ones are not, even under noisy load (20 minutes).
push-rollbacks:
    {{optimised}} --test suites -- --ignored --nocapture management::pushes::

# tests/campaigns/generated_outages/README.md lists the ARGUMENTS. FIRST defaults to a seed that has never been used.
# Check on COUNT generated sites and faults that the status and trials agree with the clients (15 minutes).
generated-outages COUNT="500" FIRST=`date +%s000` *ARGUMENTS="": _build-unless-given
    target/counterparts/bin/aioquic-python tests/campaigns/generated_outages/run --first {{FIRST}} --seeds {{COUNT}} \
        --lb "${LB_PROGRAM:-target/release/lb}" {{ARGUMENTS}}

# Resolve 1,000 names through three DNS servers that drop, delay, truncate, spoof and reorder responses.
dns-faults:
    {{measured}} servers::dns::

# Kill servers under load and health-check 5,000 servers, on HAProxy and on lb (takes a minute).
health-checks *ARGUMENTS:
    LB_DEMAND_TOOLS=1 {{measured}} servers::health_checks:: {{ARGUMENTS}}

# Count the errors that clients see in a minute while one of five servers fails half of its requests.
outlier-ejection:
    tests/run --ignored --nocapture servers::outliers::

# micromamba installs consul, etcd and kube-apiserver from conda-forge if they are not on the PATH.
# Test service discovery against real Consul and Kubernetes servers.
service-discovery:
    #!/usr/bin/env bash
    set -euo pipefail
    export PATH="$PATH:$PWD/target/registries/bin"
    hash consul etcd kube-apiserver 2>/dev/null || micromamba create -y -p "$PWD/target/registries" -c conda-forge consul etcd kubernetes-server
    LB_DEMAND_TOOLS=1 tests/run --ignored --jobs 1 modules::discovery::registries::

# Stop each tier of the demo twice under load, behind HAProxy and behind lb (takes minutes).
demo-outages *ARGUMENTS:
    LB_DEMAND_TOOLS=1 {{measured}} project::demo:: {{ARGUMENTS}}

# Needs root. Installs gunicorn and PostgreSQL from Debian. `--help` lists the ARGUMENTS.
# Count failures through 20 restarts of gunicorn and 20 switchovers of PostgreSQL, on lb and on HAProxy (two minutes).
wait-for-server *ARGUMENTS: _build-unless-given
    tests/restarts/run "${LB_PROGRAM:-target/release/lb}" "${LB_ORACLE:-target/oracle}/bin/haproxy" {{ARGUMENTS}}

# Fuzz the HTTP API with schemathesis (needs tests/support/counterparts).
api-fuzz:
    {{optimised}} --test suites -- --ignored management::api::clients::

# Needs root, pebble, dnsmasq and tests/support/counterparts. `--rate N` sets the probes per second.
# Run the binary LB as a cluster with every module in use, and check for failed requests and leaks (tests/README.md).
soak-modules LB SECONDS="3600" *ARGUMENTS:
    tests/campaigns/soak_modules/run {{LB}} {{SECONDS}} {{ARGUMENTS}}

# Test the recipes of examples/recipes against the real programs (needs root).
example-recipes *NAMES: _build
    tests/campaigns/example_recipes/run {{NAMES}}
