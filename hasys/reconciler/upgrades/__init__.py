"""Bring a node and a group's data to the same package versions. See :mod:`hasys.resources.systemd_unit.upgrades`."""
