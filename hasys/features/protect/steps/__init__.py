"""What ``hasys protect`` and ``hasys unprotect`` do on one machine."""
