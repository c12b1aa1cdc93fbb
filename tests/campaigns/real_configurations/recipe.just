# Compare responses, log lines and counters with HAProxy 3.2 on CORPUS/cases/*/haproxy.cfg (needs root).
real-configurations CORPUS *NAMES: _build-unless-given
    set -f; tests/campaigns/real_configurations/compare "${LB_PROGRAM:-target/release/lb}" {{quote(CORPUS)}} {{NAMES}}
