"""Tests without real processes, sockets, TLS or waiting. The directories mirror the hasys package."""
