"""Takeover and switchover between sites."""
