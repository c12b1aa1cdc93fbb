# Test the packages on a QEMU guest and two containers (needs root; tests/README.md).
machines *SCENARIOS: _build
    tests/campaigns/machines/run {{SCENARIOS}}

# Run the scenario of `machines` that upgrades the packages of 0.8 under load.
upgrade: (machines "upgrade")
