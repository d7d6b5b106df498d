"""Administer a replicated PostgreSQL database."""
