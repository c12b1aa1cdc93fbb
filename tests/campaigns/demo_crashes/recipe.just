# Needs Chromium, chromedriver and real-time priority, as under root. Takes 20 minutes.
# Save notes in Chromium through COUNT crashes of the demo's tiers and nodes, and check that none is lost or doubled.
demo-crashes COUNT="100" SEED=`date +%s`:
    tests/campaigns/demo_crashes/run --count {{COUNT}} --seed {{SEED}}
