"""The commands of the ``hasys`` program. They parse arguments and print results."""
