"""The agent's connection to the store: the objects that it caches, and the reports that it sends."""
