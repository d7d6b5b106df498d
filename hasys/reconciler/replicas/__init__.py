"""Replicas that the agent maintains on this node, also while their group runs elsewhere."""
