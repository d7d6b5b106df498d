"""The embedded consensus engine: PySyncObj's Raft core with this project's own journal, transport and timers."""
