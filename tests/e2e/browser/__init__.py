"""Tests of the web manager's user interface in a real browser, against a real cluster."""
