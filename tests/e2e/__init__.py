"""Tests of whole clusters, by feature."""
