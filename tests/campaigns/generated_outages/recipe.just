# README.md lists the ARGUMENTS. FIRST defaults to a seed that has never been used.
# Check on COUNT generated sites and faults that the status and trials agree with the clients (15 minutes).
generated-outages COUNT="500" FIRST=`date +%s000` *ARGUMENTS="": _build-unless-given
    target/counterparts/bin/aioquic-python tests/campaigns/generated_outages/run --first {{FIRST}} --seeds {{COUNT}} \
        --lb "${LB_PROGRAM:-target/release/lb}" {{ARGUMENTS}}
