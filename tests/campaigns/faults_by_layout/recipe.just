# The layouts run side by side. LB_VIP_FAULTS="crash,cloned" selects faults.
# Inject ROUNDS faults into each of three nodes, two nodes with a witness, and a pair (needs root).
faults-by-layout ROUNDS="80":
    LB_DEMAND_TOOLS=1 LB_VIP_ROUNDS={{ROUNDS}} {{optimised}} --test suites -- --nocapture --test-threads 3 --ignored vip::faults_by_layout::
