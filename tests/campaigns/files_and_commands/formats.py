"""The files of the site, as the model's lines and as the text that lb reads."""

import pki
from merge import Lines, Tree, entries

CONFIG = "haproxy.cfg"
BANS = "bans.lst"
STAFF = "staff.lst"
ROLES = "roles.map"
CERTIFICATE = "site.pem"
CRL = "ca.crl"
PAGE = "503.http"

SETTINGS = 4
HTTP_PORT = 8080
TLS_PORT = 8443
CLUSTER_PORT = 7000

INITIAL: Tree = {
    # Constant lines separate the settings, so that every diff algorithm finds the same hunks.
    CONFIG: tuple(line for number in range(SETTINGS) for line in (f"# start {number}", f"s{number} 0", f"# end {number}")),
    BANS: ("g0",),
    STAFF: ("g1", "g2"),
    ROLES: ("g1 0", "g2 0"),
    CERTIFICATE: ("0",),
    CRL: ("0",),
    PAGE: ("0",),
}

GLOBAL = """\
global
    nbthread 1
    maxconn 50
    stats socket unix@admin.sock level admin cluster-write
"""

# A busy machine must not cause elections.
CLUSTER = """\
cluster edge
    node lb1 {0}:{port}
    node lb2 {1}:{port}
    node lb3 {2}:{port}
    data-dir data
    secret-file secret
    election-timeout 2s 4s
    heartbeat 500ms
"""

PROXIES = f"""\
    shared-config restricted
defaults
    mode http
    timeout connect 90s
    timeout client 90s
    timeout server 90s
backend empty
    errorfile 503 {PAGE}
frontend site
    bind "$OWN:{HTTP_PORT}"
    bind "$OWN:{TLS_PORT}" ssl crt {CERTIFICATE} verify required ca-file ca.pem crl-file {CRL}
    http-request set-var(txn.ban) str(yes) if {{ query -f {BANS} }}
    http-request set-var(txn.staff) str(yes) if {{ query -f {STAFF} }}
    http-request set-var(txn.role) query,map({ROLES})
    http-request return hdr x-key %[query]/%[var(txn.ban)]/%[var(txn.staff)]/%[var(txn.role)] if {{ path /key }}
    use_backend empty if {{ path /page }}
"""


def config_start(addresses: list[str]) -> str:
    """Returns the part of the configuration that no step changes."""
    section = CLUSTER.format(*addresses, port=CLUSTER_PORT) if len(addresses) > 1 else ""
    return GLOBAL + section + PROXIES


def render(name: str, content: Lines, start: str = "") -> str:
    """Returns the text of a file. `start` is the result of `config_start`."""
    if name == CERTIFICATE:
        return pki.site(int(content[0]))
    if name == CRL:
        return pki.crl(int(content[0]))
    if name == PAGE:
        return f"HTTP/1.1 503 Service Unavailable\r\nx-page: {content[0]}\r\ncontent-length: 0\r\n\r\n"
    if name == CONFIG:
        rules = [line if line.startswith("#") else f"http-after-response set-header x-{line}" for line in content]
        return start + "".join(f"    {rule}\n" for rule in rules)
    return "".join(f"{line}\n" for line in content)


def changed(name: str, content: Lines, change: str) -> Lines:
    """Applies a change in the notation of the steps.

    | File | Change |
    |---|---|
    | The configuration | `SETTING=VALUE` |
    | A list or map | `-KEY`; `+KEY[=VALUE][@POSITION]`, by default at the end; `order=KEY,KEY...` |
    | Any other | The number of the new content |
    """
    if name == CONFIG:
        setting, _, value = change.partition("=")
        return tuple(f"{setting} {value}" if line.split()[0] == setting else line for line in content)
    if change.startswith("order="):
        lines_by_key = entries(name, content)
        keys = dict.fromkeys([*change.removeprefix("order=").split(","), *lines_by_key])
        return tuple(line for key in keys for line in lines_by_key.get(key, ()))
    if not change.startswith(("+", "-")):
        return (change,)

    entry, _, position = change[1:].partition("@")
    lines = [line for line in content if line.split()[0] != entry.partition("=")[0]]
    if change.startswith("+"):
        lines.insert(int(position or len(lines)), entry.replace("=", " "))
    return tuple(lines)
