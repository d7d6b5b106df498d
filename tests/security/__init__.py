"""One test for each threat in docs/threats.md that is not tested elsewhere."""
