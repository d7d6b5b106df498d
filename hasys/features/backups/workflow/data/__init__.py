"""Back up and restore the data of a group."""
