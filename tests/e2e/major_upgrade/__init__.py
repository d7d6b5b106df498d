"""Tests of major upgrades of PostgreSQL in whole clusters."""
