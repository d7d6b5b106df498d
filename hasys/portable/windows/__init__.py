"""The Windows implementations of :mod:`hasys.portable`, and Windows services."""
