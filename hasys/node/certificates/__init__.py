"""The cluster's certificate authority, and the renewal of certificates."""
