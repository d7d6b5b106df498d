"""Put a running service into a new group, and give it back."""
