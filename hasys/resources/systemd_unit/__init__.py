"""The SystemdUnit resource: a systemd service that runs where its group runs."""
