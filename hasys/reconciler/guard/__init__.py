"""The agent's connection to the guard, and what it passes between the guard and the store."""
