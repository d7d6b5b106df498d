"""The ``hasys protect`` and ``hasys unprotect`` commands."""
