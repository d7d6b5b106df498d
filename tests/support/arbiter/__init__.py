"""Storage servers and substitutes for the tests of the policy ``arbiter``."""
