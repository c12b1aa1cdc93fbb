# Inject all kinds of faults under traffic, for SECONDS on three nodes and again on five (needs root).
soak SECONDS="900":
    LB_VIP_SECONDS={{SECONDS}} {{campaign}} vip::soak::
