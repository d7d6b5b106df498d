"""The ``hasys`` command line, a thin layer over the cluster API.

The module of a command is imported only when that command is used.
"""
