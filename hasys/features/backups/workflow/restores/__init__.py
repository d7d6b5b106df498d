"""The workflows of ``hasys data restore``."""
