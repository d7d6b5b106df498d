"""The chaos test (``make chaos``): up to three random faults at once on a live cluster must break no guarantee."""
