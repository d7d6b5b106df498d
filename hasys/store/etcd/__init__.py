"""A consensus engine that keeps the store's log in an existing etcd cluster.

See docs/development/architecture/consensus.md.
"""
