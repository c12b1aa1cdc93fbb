"""The clients, servers, waits, certificates, processes and namespaces of the tests in Python.

A directory that imports this package has a symbolic link to it. `http2` needs hpack, `http3` needs aioquic, and
`async_clients` needs aioquic and h2, which tests/support/counterparts installs.
"""
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / "target"
