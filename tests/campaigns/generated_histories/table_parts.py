"""The parts whose traffic fills stick tables."""
import random

from part import OK, OPERATOR, PHASES, SERVER, Part
from scenario import CALM, EVENT, OPENING, ROUNDS

KEYS_PER_REQUEST = 50


def rate(part: Part, rng: random.Random) -> None:
    """Limits each address. Exceeding the limit denies the request, or bans the address."""
    counter = part.pick("http_req_rate", "http_req_rate", "http_req_rate", "conn_rate", "http_err_rate")
    limit = part.pick_limit(1, 2, 3, 5, 10, 20, *([] if counter == "http_err_rate" else [50, 100, 200]))
    penalty = part.pick("deny", "deny", "gpt0", "gpc0")
    part.table(f"store {counter}(1h)" + ("" if penalty == "deny" else f",{penalty}"))

    rule, refuse = ("tcp-request connection", "reject") if counter == "conn_rate" else ("http-request", "deny deny_status 429")
    exceeded = f"{{ sc_{counter}(0) gt {limit} }}"
    part.lines.append(f"{rule} track-sc0 src")
    if penalty != "deny":
        part.lines.append(f"{rule} {'sc-set-gpt0(0) 1' if penalty == 'gpt0' else 'sc-inc-gpc0(0)'} if {exceeded}")
        exceeded = f"{{ sc_get_{penalty}(0) gt 0 }}"
    part.lines += [f"{rule} {refuse} if {exceeded}", SERVER if counter == "http_err_rate" else OK]

    manners = ["slow"] + ["six"] * (counter != "http_err_rate") + ["h2", "h3"] * (counter == "http_req_rate")
    manners += ["keep-alive"] * (counter != "conn_rate" and part.scenario.keeps_connections)
    habits = [rng.choice(manners) for _ in range(4)]
    for phase in PHASES:
        for user in rng.sample(range(4), 2):
            count = max(1, round(limit * rng.uniform(0.2, 0.7)))
            if habits[user] in ("slow", "keep-alive"):
                count = min(count, 10)
            part.step(phase, user, "requests", habits[user], count, "/missing" if counter == "http_err_rate" else "/")
            if rng.random() < 0.1:
                part.command(phase, user, f"clear table {part.name} key {part.address(user)}")


def connections(part: Part, rng: random.Random) -> None:
    """Limits the open connections of each address."""
    limit = part.pick_limit(1, 2, 3, 6, 10, 20)
    part.table("store conn_cur", may_use_peers=False)
    part.lines += ["mode tcp", "tcp-request connection track-sc0 src"]
    part.lines += [f"tcp-request connection reject if {{ sc_conn_cur(0) gt {limit} }}", SERVER]

    for user in range(ROUNDS):
        manner = rng.choice(["slow", "slow", "together"])
        part.step(3 * user + OPENING, user, "keep_open", manner, rng.randint(1, limit))
        part.step(3 * user + EVENT, user, "keep_open", manner, rng.randint(limit, limit + 2))
        part.step(3 * user + EVENT, user, "keep_open", manner, 0)


def expiry(part: Part, rng: random.Random) -> None:
    """Denies an address for a few seconds around an event: until its entry expires, or its rate has decayed."""
    way = part.pick("ban", "refreshed-ban", "decay")
    if way == "decay":
        part.table("store http_req_rate(3s)")
        part.lines += ["http-request track-sc0 src", "http-request deny if { sc_http_req_rate(0) gt 3 }", OK]
    else:
        part.table("store gpt0", expire="4s")
        part.lines += ["http-request track-sc0 src if { path /mark /refresh }", "http-request sc-set-gpt0(0) 1 if { path /mark }"]
        part.lines += [OK + " if { path /mark /refresh }", f"http-request deny if {{ src,table_gpt0({part.name}) gt 0 }}", OK]

    for user in sorted(rng.sample(range(ROUNDS), 2)):
        opening, event, calm = 3 * user + OPENING, 3 * user + EVENT, 3 * (user + 1) + CALM
        if way == "decay":
            part.step(opening, user, "start_timer", 15, "/")
        else:
            part.step(opening, user, "start_timer", 1, "/mark")
        if way == "refreshed-ban":
            part.step(opening, user, "refresh_timer", 2, 3.5)
        part.step(event, user, "request_between", *((2.3, 3.5) if way == "refreshed-ban" else (0, 2 if way == "decay" else 3.5)))
        part.step(calm, user, "request_between", 6.5 if way == "decay" else 5, 3600)


def ban_numbers(part: Part, key: str, size: str, conversion: str = "", option: str = "") -> None:
    """Lets /mark?N ban the numbers from N on, and denies /?N if N is banned."""
    part.global_lines.append(f"tune.stick-counters {KEYS_PER_REQUEST}")
    part.table(f"store gpt0 {option}", key, size, may_use_peers=False)
    for counter in range(KEYS_PER_REQUEST):
        part.lines.append(f"http-request track-sc{counter} query,add({counter}){conversion} if {{ path /mark }}")
        part.lines.append(f"http-request sc-set-gpt0({counter}) 1 if {{ path /mark }}")
    part.lines += [OK + " if { path /mark }", f"http-request deny if {{ query,add(0){conversion},table_gpt0({part.name}) gt 0 }}", OK]


def full(part: Part, rng: random.Random) -> None:
    """Bans more numbers than the table holds. It evicts the oldest entries or, with `nopurge`, takes no more."""
    is_purged = part.pick("purge", "purge", "nopurge") == "purge"
    ban_numbers(part, "integer", "5000", option="" if is_purged else "nopurge")
    # Even HAProxy evicts in only roughly the order of age.
    tolerance = 0.15 if is_purged else 0
    for turn in range(ROUNDS):
        first, calm, event = 10_000 * turn, 3 * turn + CALM, 3 * turn + EVENT
        part.step(calm, 0, "ban_numbers", first, 6000)
        part.step(event, 0, "ban_numbers", first + 6000, 2000)
        for start in 0, first + 5000, first + 7000:
            part.step(event, 0, "try_numbers", start, 1000, tolerance)


def large(part: Part, rng: random.Random) -> None:
    """Bans so many long keys that a node needs seconds to receive them."""
    count = part.pick_limit(20_000, 100_000)
    ban_numbers(part, "string len 64", "1m", conversion=",sha2,hex")
    part.step(0, 0, "ban_numbers", 0, count)
    part.step(0, OPERATOR, "wait_for_entries", count)
    for phase in PHASES:
        part.step(phase, 0, "try_numbers", 0, count, 0)
