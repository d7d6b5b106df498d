"""Convert between stored objects and the pure model, for the store and for the workflows of a client."""
