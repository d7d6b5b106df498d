"""Programs that no package provides: where they are, which files they have, and whether two nodes have the same."""
