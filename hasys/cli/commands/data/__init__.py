"""The ``hasys data`` commands, which back up, restore and check the data of any group."""
