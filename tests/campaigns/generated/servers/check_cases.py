"""Generates a health check, and servers that answer it well or badly. Strings hold bytes as Latin-1."""
from dataclasses import dataclass
from random import Random

from framework import Case

SERVER_OPTIONS = ["port 8081", "addr 127.2.$.{n}", "source 127.3.$.9", "send-proxy", "send-proxy-v2",
                  "check-send-proxy", "rise 1", "fall 1", "init-state down", "init-state fully-up", "maxconn 5"]
HTTP_OPTIONS = ["", "/ping", "GET /ping?a=b", "HEAD /", "GET / HTTP/1.1", "POST /p HTTP/1.0",
                "GET / HTTP/1.1 example.com", "GET http://example.com/absolute HTTP/1.1"]
SEND_PARTS = [
    ["meth GET", "meth HEAD", "meth POST", "meth PUT", "meth PURGE", "meth OPTIONS"],
    ["uri /health", "uri *", "uri-lf /%[srv_name]/%[be_name]", "uri-lf /%[var(check.v)]", "uri http://a.test/x"],
    ["ver HTTP/1.1", "ver HTTP/1.0"],
    ["hdr Host example.com", "hdr host %[srv_name].test:81"],
    ["hdr X-A 'b c'", "hdr Connection keep-alive", "hdr Content-Length 3", "hdr X-Id %[srv_id] hdr X-Id 2",
     "hdr X-V %[var(check.v)]", "hdr Transfer-Encoding chunked", "hdr X-Name %b/%s"],
    ["body hello", "body-lf name=%[srv_name]"],
    ["comment sending"],
]
HTTP_MATCHES = ["status 200", "status 200-299,404", "status 301,503", "rstatus ^[23]", "rstatus 0[34]", "string ready",
                "rstring ^re.*y", "rstring [0-9]+", "string-lf %[srv_name]", "hdr name x-state",
                "hdr name x-state value ok", "fhdr name x-state value 'ok, warm'", "hdr name -m beg x- value -m end rm",
                "hdr name -m reg ^x-s value -m sub k", "hdr name x-state value-lf %[srv_name]",
                "fhdr name -m end state value -m reg ^ok"]
TCP_MATCHES = ["string ready", "rstring ^re.*y", "rstring r(ea)dy", "binary 7265", "rbinary ^7265.*79",
               "string-lf %[str(ready)]", "binary-lf %[str(ready),hex]"]
TCP_SENDS = [r"send PING\r\n", r"send-lf %[srv_name]/%[var(check.v)]\n", "send-binary 00ff0a",
             "send-binary-lf %[srv_name,hex]", "send hello comment greeting"]
EXPECT_OPTIONS = ["comment why", "ok-status L6OK", "ok-status L7OKC", "error-status L7STS", "error-status L4CON",
                  "error-status L7OKC", "on-success good-%[srv_name]", "on-error bad-%[var(check.v)]",
                  "status-code int(42)", "min-recv 3"]
HTTP_FETCHES = ["status", "res.hdr(x-state)", "res.ver", "res.body,hex", "res.body_len", "res.hdr_cnt", "bc_dst_port"]
TCP_FETCHES = ["res.payload(0,2),hex", "res.len", "bc_dst", "bc_src", "srv_id", "be_name"]
CONNECTS = ["", "default", "port 8081", "addr 127.0.0.1:1", "send-proxy", "linger", "port int(8081)", "comment opening"]
BODIES = ["", "ready", "not ready", "READY", "s1 42", "re", "a\0ready", "x\nready\n", "busy"]
MYSQL_GREETING = "\x0e\0\0\0\x0a8.0.1\0\1\0\0\0ab\0"


@dataclass
class Protocol:
    options: list[str]
    # The greeting, which may be empty, and the reply to each message.
    good: list[str]
    others: list[str]


PROTOCOLS = [
    Protocol(["redis-check"], ["", "+PONG\r\n"], ["-NOAUTH Authentication required.\r\n", "-LOADING\r\n"]),
    Protocol(["smtpchk", "smtpchk EHLO a.test"], ["220 mail\r\n", "250 hello\r\n", "221 bye\r\n"],
             ["421 busy\r\n", "250-a\r\n250 b\r\n", "554-no\r\n554 never\r\n", "250\r\n"]),
    Protocol(["pgsql-check user u"], ["", "R\0\0\0\x08\0\0\0\0"],
             ["R\0\0\0\x0c\0\0\0\x05salt", "R\0\0\0\x17\0\0\0\x0aSCRAM-SHA-256\0\0", "E\0\0\0\x10SFATAL\0Mno\0\0"]),
    Protocol(["mysql-check"], [MYSQL_GREETING], ["\x0b\0\0\0\xff\x10\x04Too many"]),
    Protocol(["mysql-check user u", "mysql-check user u pre-41", "mysql-check user u post-41"],
             ["", MYSQL_GREETING + "\x07\0\0\2\0\0\0\2\0\0\0"], [MYSQL_GREETING + "\x09\0\0\2\xff\x15\x04denied"]),
    Protocol(["ldap-check"], ["", "0\x0c\2\1\1a\7\n\1\0\4\0\4\0"],
             ["0\x0c\2\1\1a\7\n\1\x31\4\0\4\0", "0\x84\0\0\0\x10\2\1\1a\x84\0\0\0\7\n\1\0\4\0\4\0"]),
]


def some(random: Random, choices: list[str], chance: float) -> list[str]:
    return [choice for choice in choices if random.random() < chance]


def generate(random: Random) -> Case:
    kind = random.choice([http_check, http_check, tcp_check, protocol_check])
    settings, dialogues = kind(random)
    settings += some(random, ["option log-health-checks"], 0.7)

    servers = []
    for number, replies in enumerate(dialogues, 1):
        options = [option.format(n=number) for option in some(random, SERVER_OPTIONS, 0.08)]
        line = f"server s{number} 127.1.$.{number}:8080 check inter 1h"
        servers.append({"line": line, "options": options, "replies": replies})
    return {"family": "check", "settings": settings, "servers": servers, "steps": []}


def expectation(random: Random, matches: list[str], may_negate: bool = True) -> str:
    words = ["expect", *some(random, EXPECT_OPTIONS, 0.08)]
    if random.random() < 0.2:
        fetch = random.choice(HTTP_FETCHES if matches is HTTP_MATCHES else TCP_FETCHES)
        words.append(f"on-success is-%[{fetch}] on-error is-%[{fetch}]")
    if may_negate:
        words += some(random, ["!"], 0.25)
    return " ".join([*words, random.choice(matches)])


def opening(random: Random) -> list[str]:
    rules = some(random, ["set-var(check.v) str(value)", "comment first"], 0.3)
    return rules + some(random, [f"connect {random.choice(CONNECTS)}"], 0.4)


def http_check(random: Random) -> tuple[list[str], list[list[str]]]:
    rules = opening(random)
    parts = some(random, [random.choice(choices) for choices in SEND_PARTS], 0.4)
    connects = any(rule.startswith("connect") for rule in rules)
    rules += some(random, [" ".join(["send", *parts])], 1 if connects else 0.6)
    rules += [expectation(random, HTTP_MATCHES) for _ in range(random.randrange(3))]
    if connects and rules[-1].startswith("expect") and random.random() < 0.4:
        rules += ["connect port 8081", "send meth GET uri /second", expectation(random, HTTP_MATCHES)]
    rules += some(random, ["disable-on-404", "unset-var(check.v)"], 0.15)

    settings = [f"option httpchk {random.choice(HTTP_OPTIONS)}", *(f"http-check {rule}" for rule in rules)]
    return settings, [["", http_response(random)] for _ in range(3)]


def http_response(random: Random) -> str:
    status = random.choice(["200 OK"] * 5 + ["200", "204 No Content", "301 Moved", "404 Not Found", "503 Too \"busy\""])
    lines = [f"HTTP/1.{random.randrange(2)} {status}"]
    lines += some(random, ["X-State: ok", "x-state: ok, warm", "X-State: s1", "X-Empty:"], 0.3)
    body = random.choice(BODIES)

    framing = random.choice(["length", "length", "chunked", "close"])
    if framing == "length":
        lines.append(f"Content-Length: {len(body)}")
    elif framing == "chunked" and lines[0].startswith("HTTP/1.1"):
        lines.append("Transfer-Encoding: chunked")
        body = "".join(f"{len(part):x}\r\n{part}\r\n" for part in (body[:2], body[2:]) if part) + "0\r\n\r\n"

    response = "\r\n".join([*lines, "", body])
    return response[:random.randrange(len(response))] if random.random() < 0.08 else response


def tcp_check(random: Random) -> tuple[list[str], list[list[str]]]:
    """Only the last reply varies, because a check waits for more data after any other that does not match."""
    rules = opening(random)
    replies = [""]
    if random.random() < 0.4:
        rules.append(expectation(random, TCP_MATCHES, may_negate=False))
        replies = ["ready\n"]
    for _ in range(random.randint(0 if replies[0] else 1, 2)):
        rules += [random.choice(TCP_SENDS), expectation(random, TCP_MATCHES, may_negate=False)]
        replies.append("ready\n")
    rules[-1:] = [expectation(random, TCP_MATCHES) for _ in range(random.randint(1, 2))]

    settings = ["option tcp-check", *(f"tcp-check {rule}" for rule in rules)]
    return settings, [[*replies[:-1], random.choice(BODIES)] for _ in range(3)]


def protocol_check(random: Random) -> tuple[list[str], list[list[str]]]:
    protocol = random.choice(PROTOCOLS)
    dialogues = []
    for _ in range(3):
        turn = random.choice([turn for turn, reply in enumerate(protocol.good) if reply])
        reply = random.choice([protocol.good[turn], random.choice(protocol.others)])
        cut = random.randrange(len(reply))
        reply = random.choice([reply, reply, reply[:cut], reply[:cut] + "7" + reply[cut + 1:], reply + "more"])
        dialogues.append([*protocol.good[:turn], reply])
    return [f"option {random.choice(protocol.options)}"], dialogues
