"""``hasys rolling``: run a command on every member in turn, without interrupting the groups more than necessary."""
