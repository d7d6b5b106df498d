"""Prepare a Standby from what another node has.

The source describes itself in a blueprint (:mod:`.survey`). The Standby compares that with its own state, and changes
what differs (:mod:`.standby`). docs/development/architecture/protect.md has the rules.
"""
