"""The part of the agent in ``hasys data restore``. See decision 0095."""
