"""The parts in which commands replace certificates, keys and the other material of TLS handshakes."""
import random

from part import OK, OPERATOR, PHASES, Part


def upload(kind: str, file: str, material: str, verb: str = "set", end: str = "commit") -> list[str]:
    return [f"{verb} ssl {kind} {file} <<\n{material}", f"{end} ssl {kind} {file}"]


def tls(part: Part, rng: random.Random) -> None:
    """Lets a returning client offer its last session, while the operator replaces the certificate or the ticket keys."""
    version = part.pick("TLSv1_2", "TLSv1_3")
    tickets = part.pick("tickets", "tickets", "tls-ticket-keys", "no-tls-tickets")
    has_list = part.pick("crt", "crt", "crt-list") == "crt-list"
    pem, added, crt_list, keys = (f"{part.name}.{suffix}" for suffix in ("pem", "added.pem", "list", "keys"))
    part.bind_options = f" ssl crt-list {crt_list} " if has_list else f" ssl crt {pem} "
    part.bind_options += {"tickets": "TICKETS", "tls-ticket-keys": f"tls-ticket-keys {keys}"}.get(tickets, tickets)
    part.roams = tickets != "no-tls-tickets"  # even a single lb resumes a session without a ticket only on the same `bind` line
    part.files |= {pem: "PKI(certificate default.test 0)", crt_list: f"{pem}\n", keys: "PKI(ticket_key 0)\n" * 3}
    part.lines.append(OK)

    is_listed = False
    for phase in PHASES:
        chance = rng.random()
        certificate = f"PKI(certificate {'site' if has_list else 'default'}.test {rng.randint(1, 2)})"
        if chance < 0.3 and has_list:
            addition = [f"new ssl cert {added}", *upload("cert", added, certificate), f"add ssl crt-list {crt_list} {added}"]
            removal = [f"del ssl crt-list {crt_list} {added}", f"del ssl cert {added}"]
            part.command(phase, OPERATOR, *(removal if is_listed else addition))
            is_listed = not is_listed
        elif chance < 0.3:
            part.command(phase, OPERATOR, *upload("cert", pem, certificate, end=rng.choice(["commit"] * 3 + ["abort"])))
        elif chance < 0.55 and tickets == "tls-ticket-keys":
            # All three keys are the same afterwards, also if a command has to be repeated.
            part.command(phase, OPERATOR, *[f"set ssl tls-key {keys} PKI(ticket_key {phase + 1})"] * 3)
        # Whether a session outlives its certificate does not depend on the cluster.
        part.step(phase, 0, "handshake", version, "forgetful" if chance < 0.3 else "returning")
        part.step(phase, 1, "handshake", version, "new")


def client_certificates(part: Part, rng: random.Random) -> None:
    """Admits two users by their certificates, while the operator revokes these or replaces their CAs."""
    kind = part.pick("crl-file", "ca-file")
    pem, authorities, crl = (f"{part.name}.{suffix}" for suffix in ("pem", "ca", "crl"))
    part.bind_options = f" ssl crt {pem} verify required ca-file {authorities}" + f" crl-file {crl}" * (kind == "crl-file")
    part.files |= {pem: "PKI(certificate site.test 0)", authorities: "PKI(authority 0)", crl: "PKI(revocations)"}
    part.lines.append(OK)

    if kind == "crl-file":
        menu = [upload(kind, crl, f"PKI(revocations{revoked})") for revoked in ("", " 0", " 1", " 0 1")]
    else:
        menu = [upload(kind, authorities, f"PKI(authority {number})", verb) for number in (0, 1) for verb in ("set", "add")]
    for phase in PHASES:
        if rng.random() < 0.5:
            part.command(phase, OPERATOR, *rng.choice(menu))
        for user in 0, 1:
            part.step(phase, user, "authenticate", f"PKI(client {user if kind == 'ca-file' else 0} {user})")


def stapling(part: Part, rng: random.Random) -> None:
    """Replaces the OCSP response that handshakes carry."""
    pem = f"{part.name}.pem"
    part.bind_options = f" ssl crt {pem}"
    part.files |= {pem: f"PKI(chain {part.name})", f"{pem}.ocsp": f"PKI(ocsp_response {part.name} 2)"}
    part.lines.append(OK)
    for phase in PHASES:
        if rng.random() < 0.4:
            part.command(phase, OPERATOR, f"set ssl ocsp-response PKI(ocsp_response {part.name} {phase + 3})")
        part.step(phase, 0, "stapled_response")
