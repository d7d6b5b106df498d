"""``hasys cluster patch``: run a command on every member in turn, and interrupt the groups as little as possible."""
