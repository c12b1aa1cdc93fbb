# A round takes fifteen minutes. LB_VIP_FAULTS="machine dies,worker crash" selects rows.
# Print a table of outages and broken connections for lb and keepalived, in every disturbance (needs root).
compare-keepalived ROUNDS="3":
    LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::keepalived_comparison::
