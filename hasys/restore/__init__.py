"""The entry point of the helper that copies a diverged replica to the quarantine."""
