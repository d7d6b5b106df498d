"""The ``hasys data`` commands that back up and restore the data of any group."""
