"""The recovery kit: what a backup holds besides the data, so that a bare server can run the group again."""
