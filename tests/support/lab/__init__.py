"""Tools and fixtures for the tests that run on a real kernel, in the namespaces of a lab."""
