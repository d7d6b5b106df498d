"""Choose the request that proves an application, and find the settings with which it would lose data."""
