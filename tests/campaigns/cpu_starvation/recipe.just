# Check that twofold CPU overload, with a reload every 10 s, causes no failover (needs root and wrk).
cpu-starvation SECONDS="600":
    LB_VIP_SECONDS={{SECONDS}} {{campaign}} vip::cpu_starvation::
