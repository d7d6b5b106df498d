"""The commands that show and change single settings."""
