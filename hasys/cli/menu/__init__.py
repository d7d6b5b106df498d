"""The numbered text menu of ``hasys menu``."""
