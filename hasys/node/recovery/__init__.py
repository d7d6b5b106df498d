"""Restore a cluster, run groups without a majority, and reach the data that a failure has left behind."""
