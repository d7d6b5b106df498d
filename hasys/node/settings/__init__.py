"""Change the node.yaml of this machine while its groups keep running."""
