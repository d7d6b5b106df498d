"""Tests with real processes, sockets, TLS or databases, by feature. The ``kernel`` directories need root."""
