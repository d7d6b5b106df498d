"""Find out what a group depends on, and describe the state of those dependencies on this machine.

The agent sends the results to the leader, which compares the nodes. See docs/development/architecture/comparison.md.
Everything in this package blocks, so it runs in a thread.
"""
