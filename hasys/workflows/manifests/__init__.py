"""Check manifests against the nodes, and apply them."""
