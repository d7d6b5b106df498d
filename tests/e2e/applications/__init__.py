"""Tests that protect whole applications on two Debian servers."""
