"""What the generators share. See ../README.md."""
from .generator import Admission, Case, Difference, Facts, Generator, Key, Program
from .shrink import shorter

__all__ = ["Admission", "Case", "Difference", "Facts", "Generator", "Key", "Program", "shorter"]
