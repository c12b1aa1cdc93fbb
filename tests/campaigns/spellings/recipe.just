# README.md lists the applications. FIRST defaults to a seed that has never been used.
# Check on COUNT generated sites that no other spelling of a refused request reaches real applications (2 minutes).
spellings COUNT="336" FIRST=`date +%s000` *ARGUMENTS="": _build-unless-given
    target/counterparts/bin/h2-python tests/campaigns/spellings/run --first {{FIRST}} --seeds {{COUNT}} \
        --lb "${LB_PROGRAM:-target/release/lb}" {{ARGUMENTS}}
