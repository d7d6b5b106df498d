"""Change the settings of a group while it runs."""
