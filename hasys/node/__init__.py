"""What runs on or administers one machine: the supervisor, installation, upgrades, joining and certificates.

The modules that are started with ``python -m`` stay outside the subpackages, because the processes of an older release
start them by name after an upgrade.
"""
