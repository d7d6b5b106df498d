"""The files in which a node keeps state between its starts. The guard relies on the records and their notices."""
