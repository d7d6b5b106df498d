"""Test whether a group would start on a Standby, without disturbing the Active."""
