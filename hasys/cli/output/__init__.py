"""Formatting of command output: tables for users, JSON for scripts."""
