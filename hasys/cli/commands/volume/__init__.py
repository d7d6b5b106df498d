"""The ``hasys volume`` commands, which run on any host and manage replicated volumes through steps on the nodes."""
