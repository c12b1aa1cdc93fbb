# Cut the holder's power ROUNDS times under verified streams, move them, and time 10,000 sessions (needs root).
session-failover ROUNDS="200":
    LB_VIP_ROUNDS={{ROUNDS}} {{campaign}} vip::sessions::campaigns::
