# Needs root, pebble, dnsmasq and tests/support/counterparts. `--rate N` sets the probes per second.
# Run the binary LB as a cluster with every module in use, and check for failed requests and leaks (tests/README.md).
soak-modules LB SECONDS="3600" *ARGUMENTS:
    tests/campaigns/soak_modules/run {{LB}} {{SECONDS}} {{ARGUMENTS}}
