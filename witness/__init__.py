"""The witness, a third voter that runs no groups and needs only a very small machine."""
