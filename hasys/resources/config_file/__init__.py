"""The ConfigFile resource: a configuration file that is the same on every node of its group."""
