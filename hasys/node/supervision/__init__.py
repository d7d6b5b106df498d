"""Keep a member's processes running, and stop them in order."""
