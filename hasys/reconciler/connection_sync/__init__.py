"""Copy the list of a virtual IP's TCP connections to the Standby nodes, and reset the connections after a takeover.

See docs/development/architecture/addresses.md.
"""
