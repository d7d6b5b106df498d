"""Multi-step operations on a cluster, built on the API client."""
