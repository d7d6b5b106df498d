"""Add parts to an existing group, remove parts from it, and merge other groups into it."""
