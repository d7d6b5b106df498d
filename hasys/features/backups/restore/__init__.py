"""The file operations of ``hasys data restore``. They block, so the agent runs them in a helper process."""
