"""The randomized disaster test (``make disasters``): site outages, WAN failures and operator commands."""
