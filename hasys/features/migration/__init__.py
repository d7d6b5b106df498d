"""Migrate from other products: convert their configuration, or take over a service while it runs."""
