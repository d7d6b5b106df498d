"""The ``hasys module`` commands, which make a service highly available from a few parameters."""
