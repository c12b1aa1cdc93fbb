"""Turns a seed into a case: a proxy with TLS on one side, and its peers.

Every case has the fields `global`, `options` (of the `bind` or `server` line), `fetches` and `visits`. A visit has the
settings of a client or server, and one host name for each connection. Later connections try to resume the session.
"""
from framework import Case

from . import chain_cases
from .dice import Dice
from .pki import SITES, USERS

# Neighbouring seeds share their `global` section, and so a process.
SEEDS_PER_PROCESS = 25
# Of every ten such groups, these verify generated chains.
CHAIN_GROUPS = range(6, 10)
HOSTS = [
    "", "a.site.test", "a.site.test", "A.Site.test", "b.site.test", "ab.site.test", "my_db.site.test", "site.test",
    "x.a.site.test", "a.site.test.", "web1.internal", "unknown",
]
FILTERS = ["a.site.test", "B.site.test", "*.site.test", "*.site.test !a.site.test", "*.test", "*", "!*", "unknown"]
SITE_FILES = [f"{name}.pem" for name in (*SITES, "a", "b", "any", "bundle", "with-dh")]
CA_FILES = [*["root.crt", "all.crt"] * 3, "middle.crt", "other.crt", "twice.crt", "with-crl.crt", "issuers"]
CIPHERS = [
    "ECDHE+AESGCM", "ECDHE+CHACHA20:ECDHE+AES128", "ECDHE+aRSA+AES:ECDHE+aECDSA+AES", "aRSA+AES128", "aECDSA+AES",
    "DHE+AESGCM:ECDHE+AESGCM", "kRSA+AES:ECDHE+AES", "HIGH:!aNULL:!SHA1", "DEFAULT:@SECLEVEL=0",
]
ALGORITHMS = {
    "ciphers": CIPHERS,
    "ciphersuites": ["TLS_AES_128_GCM_SHA256", "TLS_CHACHA20_POLY1305_SHA256:TLS_AES_256_GCM_SHA384"],
    "curves": ["P-256", "X25519:P-256", "P-256:X25519", "X25519", "P-384:P-256"],
    "sigalgs": ["ECDSA+SHA256:RSA-PSS+SHA384", "RSA-PSS+SHA256:RSA+SHA256", "ECDSA+SHA384:ECDSA+SHA256:ed25519"],
    "client-sigalgs": ["ECDSA+SHA256", "RSA-PSS+SHA256:ECDSA+SHA256"],
}
LIMITS = [
    "ssl-min-ver TLSv1.0", "ssl-min-ver TLSv1.2", "ssl-min-ver TLSv1.3", "ssl-max-ver TLSv1.2", "ssl-max-ver TLSv1.3",
]
VERSIONS = [*LIMITS, "force-tlsv12", "force-tlsv13", "no-tlsv12", "no-tlsv13", "no-sslv3 no-tlsv10"]
PROTOCOLS = ["h2,http/1.1", "http/1.1,h2", "http/1.1", "h2", "http/1.0,mqtt"]
BIND_FLAGS = ["strict-sni", "no-strict-sni", "no-tls-tickets", "tls-tickets", "prefer-client-ciphers"]
ERRORS = ["all", "all", "10", "20,21", "X509_V_ERR_CERT_REVOKED,3", "18,19,26"]
GLOBALS = [
    "ssl-dh-param-file ffdhe3072.dh", "tune.ssl.default-dh-param 2048", "tune.ssl.lifetime 600", "tune.ssl.cachesize 0",
    "ssl-skip-self-issued-ca", "issuers-chain-path issuers", "ssl-server-verify none", "ssl-security-level 0",
    "tune.ssl.keylog on",
]

SESSION_FETCHES = """
    protocol cipher curve alg_keysize use_keysize alpn sni is_resumed err err_str
    unique_id,hex,length session_id,hex,length session_key,hex,length client_random,hex,length server_random,hex,length
    exporter_secret,length client_traffic_secret_0,length
""".split()
CERTIFICATE_FETCHES = """
    s_dn s_dn(CN) s_dn(o) s_dn(OU,2) s_dn(OU,-1) s_dn(OU,0) s_dn(,0,rfc2253) s_dn(CN,1,rfc2253) i_dn i_dn(,0,rfc2253)
    serial,hex sha1,hex der,hex notbefore notafter sig_alg key_alg version
""".split()
HELLO_FETCHES = """
    has_sni has_crt has_early protocol_hello_id cipherlist_hex cipherlist_str,crc32 cipherlist_xxh extlist_bin,hex
    eclist_bin,hex ecformats_bin,hex supported_versions_bin,hex sigalgs_bin,hex
""".split()
VERIFY_FETCHES = "used verify err ca_err ca_err_depth san r_dn chain_der,hex".split()
FRONT_FETCHES = [
    "ssl_fc", "fc_err",
    *(f"ssl_fc_{name}" for name in SESSION_FETCHES + HELLO_FETCHES),
    *(f"ssl_c_{name}" for name in CERTIFICATE_FETCHES + VERIFY_FETCHES),
    *(f"ssl_f_{name}" for name in CERTIFICATE_FETCHES),
]
BACK_FETCHES = [
    "ssl_bc", "bc_err", "ssl_s_chain_der,hex",
    *(f"ssl_bc_{name}" for name in SESSION_FETCHES if name != "sni"),
    *(f"ssl_s_{name}" for name in CERTIFICATE_FETCHES),
]


def generate(seed: int) -> Case:
    dice = Dice(seed)
    group = seed // SEEDS_PER_PROCESS
    group_dice = Dice(f"global {group}")
    if group % 10 in CHAIN_GROUPS:
        return {"global": chain_cases.global_lines(group_dice)} | chain_cases.draw(dice)

    shared = {"global": global_lines(group_dice)}
    while True:
        case = shared | (front(dice) if dice.random() < 0.6 else back(dice))
        if not may_disable_all_versions(case):
            return case


def may_disable_all_versions(case: Case) -> bool:
    """Returns whether limits contradict each other. A refused case costs its neighbours several restarts."""
    prefix = "ssl-default-bind" if case["side"] == "front" else "ssl-default-server"
    text = str(case | {"global": [line for line in case["global"] if line.startswith(prefix)]})
    needs_new = any(word in text for word in ("min-ver TLSv1.3", "force-tlsv13", "no-tlsv12"))
    needs_old = any(word in text for word in ("max-ver TLSv1.2", "force-tlsv12", "no-tlsv13"))
    return needs_new and needs_old


def global_lines(dice: Dice) -> list[str]:
    lines = dice.some(0.2, GLOBALS) + dice.maybe(0.5, ["500", "500", "96"], "tune.ssl.capture-buffer-size")
    for side in ("bind", "server"):
        lines += [f"ssl-default-{side}-{option}" for option in algorithms(dice)]
        lines += dice.maybe(0.3, VERSIONS, f"ssl-default-{side}-options")
        lines += dice.maybe(0.2, ["no-tls-tickets"], f"ssl-default-{side}-options")
    lines += dice.maybe(0.2, ["prefer-client-ciphers", "strict-sni"], "ssl-default-bind-options")
    # HAProxy 3.2 parses this keyword and then ignores it.
    return [line for line in lines if not line.startswith("ssl-default-bind-client-sigalgs")]


def algorithms(dice: Dice) -> list[str]:
    return [option for keyword, values in ALGORITHMS.items() for option in dice.maybe(0.1, values, keyword)]


def front(dice: Dice) -> Case:
    sources = [f"crt {name}" for name in dice.sample([*SITE_FILES, "directory"], dice.choice([0, 0, 1, 1, 2]))]
    entries = []
    if not sources or dice.random() < 0.2:
        entries = [list_entry(dice) for _ in range(dice.randint(1, 3))]
        sources.append("crt-list LIST")
    sources += dice.maybe(0.1, SITE_FILES, "default-crt")
    dice.shuffle(sources)

    options = sources + certificate_options(dice) + dice.maybe(0.25, VERSIONS)
    options += dice.some(0.08, BIND_FLAGS)
    options += dice.maybe(0.3, ERRORS, "crt-ignore-err")
    options += dice.maybe(0.3, ERRORS, "ca-ignore-err")
    return {
        "side": "front",
        "mode": dice.choice(["http", "http", "tcp"]),
        "options": options,
        "list": entries,
        "fetches": dice.sample(FRONT_FETCHES, 25),
        "visits": [visit(dice, client_settings(dice)) for _ in range(2)],
    }


def list_entry(dice: Dice) -> dict:
    options = certificate_options(dice) + dice.maybe(0.25, LIMITS) if dice.random() < 0.5 else []
    return {"file": dice.choice(SITE_FILES), "options": options, "filters": dice.some(0.1, FILTERS)}


def certificate_options(dice: Dice) -> list[str]:
    """Returns options that both a `bind` line and a crt-list accept."""
    options = algorithms(dice) + dice.some(0.06, ["no-alpn", "no-ca-names", "allow-0rtt", "ecdhe prime256v1"])
    options += dice.maybe(0.2, PROTOCOLS, "alpn")
    if dice.random() < 0.55:
        options.append(f"verify {dice.choice(['required', 'required', 'optional', 'optional', 'none'])}")
        options += trust_options(dice)
        options += dice.maybe(0.15, CA_FILES, "ca-verify-file")
    return options


def trust_options(dice: Dice) -> list[str]:
    return [f"ca-file {dice.choice(CA_FILES)}", *dice.maybe(0.25, ["root.crl", "all.crl", "with-ca.crl"], "crl-file")]


def back(dice: Dice) -> Case:
    defaults = server_options(dice) if dice.random() < 0.3 else []
    # HAProxy 3.2 accepts these on `default-server`, but servers do not inherit them.
    lost = ("curves", "sigalgs", "client-sigalgs", "no-tlsv13")
    defaults = [option for option in defaults if not option.startswith(lost)]
    return {
        "side": "back",
        "mode": "http",
        "default-server": defaults,
        "options": server_options(dice) + trust_options(dice),
        "fetches": dice.sample(BACK_FETCHES, 15),
        "visits": [visit(dice, server_settings(dice))],
    }


def server_options(dice: Dice) -> list[str]:
    hosts = [*filter(None, HOSTS), "192.0.2.1", "192.0.2.2"]
    options = algorithms(dice) + dice.maybe(0.25, VERSIONS)
    options += dice.some(0.08, ["no-ssl-reuse", "ssl-reuse", "no-tls-tickets", "tls-tickets", "allow-0rtt"])
    options += dice.maybe(0.6, ["none", "required"], "verify")
    options += dice.maybe(0.3, hosts, "verifyhost")
    options += dice.maybe(0.4, ["req.hdr(x-name)", f"str({dice.choice(hosts)})"], "sni")
    options += dice.maybe(0.2, PROTOCOLS, "alpn")
    return options + dice.maybe(0.4, ["alice.pem", "bob.pem", "odd.pem", "any-rsa.pem", "b.pem"], "crt")


def peer_settings(dice: Dice) -> list[str]:
    settings = dice.maybe(0.45, [*["TLSv1_2"] * 7, "TLSv1_1"], "maximum")
    settings += dice.maybe(0.25, CIPHERS, "ciphers")
    return settings + dice.maybe(0.15, ["prime256v1"], "curve")


def client_settings(dice: Dice) -> list[str]:
    settings = peer_settings(dice) + dice.maybe(0.4, PROTOCOLS, "alpn")
    return settings + dice.maybe(0.8, [*USERS, "alice", "bob", "any-rsa", "b-ed"], "certificate")


def server_settings(dice: Dice) -> list[str]:
    settings = peer_settings(dice) + dice.maybe(0.5, ["http/1.1"], "alpn")
    settings += dice.maybe(0.4, ["OPTIONAL", "OPTIONAL", "REQUIRED"], "verify")
    return [*settings, f"certificate {dice.choice([*SITES, *SITES, *USERS])}"]


def visit(dice: Dice, settings: list[str]) -> dict:
    host = dice.choice(HOSTS)
    return {"settings": settings, "hosts": [host, *dice.maybe(0.45, [host, dice.choice(HOSTS)])]}
