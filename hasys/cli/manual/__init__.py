"""The manual that is installed with this version: its pages and their search."""
