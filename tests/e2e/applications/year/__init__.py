"""Applications that are not web sites, each with its own client and a next version."""
