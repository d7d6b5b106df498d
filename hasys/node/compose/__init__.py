"""Run a Docker Compose project as a systemd unit that a group can start, stop and fence.

See docs/development/architecture/protect.md.
"""
