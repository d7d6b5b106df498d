"""hasys: consensus-backed failover for two servers and a witness."""

__version__ = "0.6.0"
"""The only declaration of the version. A build replaces it with its own version: see tools/version.py.

Reading it from the package metadata would cost the guard 3 MB of locked memory.
"""
