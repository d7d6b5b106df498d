"""What runs on or administers one machine: the supervisor, installation, upgrades, joining and certificates."""
