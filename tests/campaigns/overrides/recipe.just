# `--help` lists the ARGUMENTS, such as `--nodes 1`.
# Compare commands, timers, rules and edits with their model, in COUNT random histories, JOBS at a time (needs root).
overrides COUNT="200" FIRST="0" JOBS="10" *ARGUMENTS="": _build-unless-given
    tests/campaigns/overrides/run "${LB_PROGRAM:-target/release/lb}" --first {{FIRST}} --count {{COUNT}} --jobs {{JOBS}} {{ARGUMENTS}}
