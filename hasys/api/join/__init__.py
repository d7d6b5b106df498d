"""The join protocol, with which a new machine uses a token to fetch its configuration and keys from a cluster."""
