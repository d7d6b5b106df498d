"""One test for each threat in docs/development/threats.md that is not tested elsewhere."""
