"""The packet filter that distributes the clients of a farm among its nodes."""
