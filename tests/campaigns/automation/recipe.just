# Check that all nodes have what fail2ban, certbot and Ansible intended, after CHANGES changes through failovers (needs root).
automation CHANGES="200" SEED="0" *ARGUMENTS="": _build-unless-given
    tests/campaigns/automation/run "${LB_PROGRAM:-target/release/lb}" --changes {{CHANGES}} --seed {{SEED}} {{ARGUMENTS}}
