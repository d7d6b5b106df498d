"""The ``hasys recover`` command."""
