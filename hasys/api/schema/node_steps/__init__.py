"""The steps that a command can request from a node, by subject. :mod:`.base` explains how to add one."""
