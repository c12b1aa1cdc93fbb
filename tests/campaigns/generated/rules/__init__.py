"""Random configurations of HTTP rules, each with 16 requests from four clients."""
from .generator import Rules

GENERATOR = Rules
