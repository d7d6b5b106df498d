"""The limits of the two-node policy ``gateway`` that both its protocol and the validation of manifests need."""

MAX_GROUPS = 150
"""The number of groups that fit into one heartbeat. The IP packet then has 1,321 bytes."""
