"""Inspect a systemd service on this machine, put it under the control of hasys, and return it to systemd."""
