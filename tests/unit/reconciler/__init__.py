"""Tests for the agent's reconcilers, against fakes and in virtual time."""
