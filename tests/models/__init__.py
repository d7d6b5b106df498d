"""Promela models of the protocols, which spin checks exhaustively."""
