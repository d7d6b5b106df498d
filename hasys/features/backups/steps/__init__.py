"""What backups and restores do on one machine, outside the agent."""
