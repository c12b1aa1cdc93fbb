# README.md lists the generators. FIRST defaults to a seed that has never been used.
# Compare lb with HAProxy 3.2 on COUNT generated cases, and shrink the differences (needs root).
generated GENERATOR COUNT="5000" FIRST=`date +%s000` *ARGUMENTS="": _build-unless-given
    target/counterparts/bin/h2-python tests/campaigns/generated/run {{GENERATOR}} --first {{FIRST}} --seeds {{COUNT}} --shrink \
        --haproxy "${LB_ORACLE:-target/oracle}/bin/haproxy" --lb "${LB_PROGRAM:-target/release/lb}" {{ARGUMENTS}}
