"""The part of the feature that runs in the agent: a Standby's copy of the Active's newer software.

See docs/development/architecture/protect.md.
"""
