# README.md lists the ARGUMENTS. FIRST defaults to a seed that has never been used.
# Compare a disturbed cluster with one undisturbed HAProxy 3.2 on COUNT generated histories (needs root).
generated-histories COUNT="500" FIRST=`date +%s0` *ARGUMENTS="": _build-unless-given
    target/counterparts/bin/aioquic-python tests/campaigns/generated_histories/run --first {{FIRST}} --seeds {{COUNT}} --jobs 4 \
        --haproxy "${LB_ORACLE:-target/oracle}/bin/haproxy" --lb "${LB_PROGRAM:-target/release/lb}" {{ARGUMENTS}}
