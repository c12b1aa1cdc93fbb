# Compare pushes, stores, rollbacks, edits and commands with their model, in COUNT random histories on one node or three.
files-and-commands COUNT="1000" FIRST="0": _build-unless-given
    tests/campaigns/files_and_commands/run "${LB_PROGRAM:-target/release/lb}" --first {{FIRST}} --count {{COUNT}} --jobs 16
