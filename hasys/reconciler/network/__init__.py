"""The addresses, names and client connections of this node's groups."""
