"""Schedule and coordinate drills on this node."""
