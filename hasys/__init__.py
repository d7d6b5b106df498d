"""hasys: consensus-backed failover for two servers and a witness."""

__version__ = "0.1.0"
"""The same version as in pyproject.toml.

Reading it from the package metadata would cost the guard 3 MB of locked memory.
"""
