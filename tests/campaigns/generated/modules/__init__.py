"""Features beyond the rules: the cache, Lua, FastCGI, SPOE, peers, logs, statistics and more. See ../README.md."""
from .generator import Modules

GENERATOR = Modules
