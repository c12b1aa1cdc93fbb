"""The parts in which commands change the settings of servers, frontends and the process."""
import itertools
import random
from collections.abc import Callable
from dataclasses import dataclass

from part import OK, OPERATOR, PHASES, SERVER, Part
from scenario import EVENT, GROUP_SIZE, MACHINES, OPENING, ROUNDS, SERVERS

# The commands that set a value of the whole process, and its field in `show info`. Each seed of a group has its own.
PROCESS_SETTINGS = [
    ("set maxconn global", "Maxconn"),
    ("set rate-limit connections global", "ConnRateLimit"),
    ("set rate-limit sessions global", "SessRateLimit"),
    ("set rate-limit ssl-sessions global", "SslRateLimit"),
    ("set rate-limit http-compression global", "CompressBpsRateLim"),
]


@dataclass(frozen=True)
class Subject:
    lines: list[str]
    cycles: list[list[str]]  # for each setting, the command lines that change it in turn
    probes: list[tuple[str, ...]]  # the steps that show the effects
    settles: bool = False  # whether an effect needs a check or a DNS query


def server(part: Part) -> Subject:
    name = f"{part.name}/s1"
    cycles = [
        [f"set server {name} addr {SERVERS} port 8002", f"set server {name} addr {MACHINES['m1']} port 8001"],
        [f"set server {name} ssl on", f"set server {name} ssl off"],
        [f"set maxconn server {name} 5", f"set maxconn server {name} 0"],
        [f"set weight {name} 3", f"set server {name} weight 200%"],
        [f"disable server {name}", f"enable server {name}"],
    ]
    lines = ["option http-server-close", "default-server ssl verify none", f"{SERVER} no-ssl"]
    return Subject(lines, cycles, [("visit", "/"), ("server_state",), ("session_limits",)])


def check(part: Part) -> Subject:
    name = f"{part.name}/s1"
    enable, disable = f"enable health {name}", f"disable health {name}"
    cycles = [
        [f"{enable}; set server {name} check-port {port}" for port in (8002, 8099, 8001)],
        [f"{enable}; set server {name} check-addr {address}" for address in (MACHINES["m1"], SERVERS)],
        [f"{disable}; set server {name} health {state}" for state in ("down", "up")],
        [disable, enable],
    ]
    return Subject([f"{SERVER} check inter 200ms fall 2 rise 2"], cycles, [("visit", "/"), ("server_state",)], settles=True)


def agent(part: Part) -> Subject:
    name = f"{part.name}/s1"
    enable, disable = f"enable agent {name}", f"disable agent {name}"
    cycles = [
        [f"{enable}; set server {name} agent-send {weight}" for weight in ("60%", "80%")],
        [f"{enable}; set server {name} agent-port {port}" for port in (8010, 8009)],
        [f"{enable}; set server {name} agent-addr {address}" for address in (MACHINES["m1"], SERVERS)],
        [f"{enable}; set server {name} agent-port 8099", f"set server {name} agent down", f"set server {name} agent up"],
        [disable, enable],
    ]
    lines = [f"{SERVER} weight 100 agent-check agent-port 8009 agent-inter 200ms agent-send 40%"]
    return Subject(lines, cycles, [("visit", "/"), ("server_state",)], settles=True)


def host_name(part: Part) -> Subject:
    cycle = [f"set server {part.name}/s1 fqdn {machine}.test" for machine in ("m2", "m3", "m1")]
    # HAProxy 3.2 may stop resolving if the command replaces the only name of its `resolvers`.
    lines = ["default-server resolvers dns resolve-prefer ipv4 init-addr none", "server s1 m1.test:8001", "server s2 m6.test:8001 backup"]
    return Subject(lines, [cycle], [("visit", "/")], settles=True)


def added_server(part: Part) -> Subject:
    name = f"{part.name}/s2"
    cycle = []
    for port in 8002, 8003:
        cycle += [f"add server {name} {SERVERS}:{port}; enable server {name}", f"set weight {name} 7", f"disable server {name}; del server {name}"]
    return Subject(["option http-server-close", f"{SERVER} backup"], [cycle], [("visit", "/"), ("server_state",)])


def cookie(part: Part) -> Subject:
    cycles = [
        [f"set dynamic-cookie-key backend {part.name} {key}" for key in ("second", "third")],
        [f"{verb} dynamic-cookie backend {part.name}" for verb in ("disable", "enable")],
    ]
    return Subject(["cookie srv insert indirect dynamic", "dynamic-cookie-key first", SERVER], cycles, [("new_cookie",)])


def frontend(part: Part) -> Subject:
    cycles = [
        # `enable frontend` ends a shutdown only in a cluster, where no reload does.
        [f"{verb} frontend {part.name}" for verb in ("disable", "enable", "shutdown", *["disable"] * len(PHASES))],
        [f"set maxconn frontend {part.name} {count}" for count in (10, 20)],
    ]
    return Subject([OK], cycles, [("try_frontend",), ("session_limits",)])


def process(part: Part) -> Subject:
    """The values are too high to limit the other parts."""
    command, field = PROCESS_SETTINGS[part.seed % GROUP_SIZE]
    return Subject([OK], [[f"{command} {value}" for value in (1700, 1800, 1900)]], [("process_setting", field)])


def settings(part: Part, rng: random.Random) -> None:
    """Changes one subject in most phases, and observes it in all."""
    choices: list[Callable[[Part], Subject]] = [server, server, check, agent, host_name, added_server, cookie, frontend]
    subjects = {subject.__name__: subject for subject in (*choices, process)}
    subject = subjects[part.pick(*(choice.__name__ for choice in choices), *["process"] * 2 * (part.index == 0))](part)
    part.lines += subject.lines

    cycles = list(map(itertools.cycle, subject.cycles))
    for phase in PHASES:
        if rng.random() < 0.7:
            part.command(phase, OPERATOR, *next(rng.choice(cycles)).split("; "))
        if subject.settles:
            part.step(phase, OPERATOR, "settle")
        for probe in subject.probes:
            part.step(phase, 0, *probe)


def sessions(part: Part, rng: random.Random) -> None:
    """Ends a server's sessions after each event, on whichever node they are."""
    part.lines += ["mode tcp", SERVER]
    for user in range(ROUNDS):
        part.step(3 * user + OPENING, user, "keep_open", "slow", 2)
        part.command(3 * user + EVENT, OPERATOR, f"shutdown sessions server {part.name}/s1")
        part.step(3 * user + EVENT, user, "count_survivors")
