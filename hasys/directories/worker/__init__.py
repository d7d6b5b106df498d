"""The worker process of a group: its roles, its connections to other nodes and its channel to the agent."""
