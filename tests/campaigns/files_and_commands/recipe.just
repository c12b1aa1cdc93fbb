# Check the four rules for files, commands and rollbacks with COUNT random sequences on one node, and a twentieth as many on three.
files-and-commands COUNT="1000" FIRST="0": _build-unless-given
    tests/campaigns/files_and_commands/run "${LB_PROGRAM:-target/release/lb}" --first {{FIRST}} --seeds {{COUNT}} --jobs 12
    tests/campaigns/files_and_commands/run "${LB_PROGRAM:-target/release/lb}" --first {{FIRST}} --seeds $(({{COUNT}} / 20)) --jobs 4 --nodes 3
