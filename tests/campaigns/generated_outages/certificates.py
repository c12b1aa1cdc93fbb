"""The certificates that all seeds share. Each file has a certificate and its key."""
from pathlib import Path

from lab.certificates import in_days, issue, public_blocks
from sites import HOST

KEY_IDENTIFIERS = "subjectKeyIdentifier = hash\nauthorityKeyIdentifier = keyid"


def authority(name: str) -> str:
    extensions = f"basicConstraints = critical, CA:TRUE\nkeyUsage = critical, keyCertSign, cRLSign\n{KEY_IDENTIFIERS}"
    return issue(f"/CN={name}", in_days(-800), in_days(3650), extensions)


def leaf(name: str, issuer: str, first_day: int = -1, last_day: int = 365) -> str:
    """Issues a certificate for servers and clients. The days count from today."""
    extensions = f"basicConstraints = critical, CA:FALSE\nextendedKeyUsage = serverAuth, clientAuth\n{KEY_IDENTIFIERS}"
    return issue(f"/CN={name}", in_days(first_day), in_days(last_day), f"{extensions}\nsubjectAltName = DNS:{name}", issuer)


def write_all(directory: Path) -> None:
    root = authority("Root")
    files = {
        "ca": public_blocks(root)[0],
        "other-ca": public_blocks(authority("Other root"))[0],
        "valid": leaf(HOST, root),
        "renewed": leaf(HOST, root, last_day=390),
        "expired": leaf(HOST, root, -365, -1),
        "premature": leaf(HOST, root, first_day=2),
        "untrusted": leaf(HOST, authority("Unknown root")),
        "misnamed": leaf("other.test", root),
    }
    for name, text in files.items():
        (directory / f"{name}.pem").write_text(text)
