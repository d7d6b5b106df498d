"""What the agent does to this machine as a whole: boots, package upgrades, adoptions and delegated operations."""
