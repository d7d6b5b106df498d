"""The ``hasys manager`` commands."""
