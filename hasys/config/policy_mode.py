"""The mode of a cluster or a node: a policy with its settings, or an intermediate stage between two policies.

node.yaml holds the mode with which a cluster began. Once the policy has been changed, the file ``policy`` in the data
directory holds the node's mode and takes precedence. See docs/development/architecture/pairs.md.
"""

from collections.abc import Mapping
from dataclasses import field
from typing import NamedTuple

from hasys.model.value_class import value_class

MODE_FILE = "policy"
"""The name of the file in the data directory."""
SETTING_KEYS = ("arbiter", "router")
"""The fields of node.yaml that belong to a policy."""

DISARMED = "disarmed"
"""The stage in which a node follows the rules of a takeover policy, but takes nothing over."""
TOKENS = "tokens"
"""The stage in which the nodes follow the policy ``safe`` although a third member may vote."""
LEASES = "leases"
"""The stage in which the nodes depend on leases, but the leader still assumes that they may have ownership tokens."""
STAGES = ("", DISARMED, TOKENS, LEASES)


@value_class
class Mode:
    """The rules that a node or a leader follows."""

    policy: str = ""
    """The two-node policy, or "" if a majority decides."""
    stage: str = ""
    """One of :data:`STAGES`. It is empty except during a change."""
    settings: Mapping[str, str] = field(default_factory=dict)
    """The values of :data:`SETTING_KEYS`. If there are none, each node uses those in its node.yaml."""
    sealed_files: str = field(default="", repr=False)
    """The encrypted credentials of an arbiter (:mod:`hasys.store.sealed_arbiter_files`), or ""."""
    ttl: float = 0.0
    """The TTL from which both nodes derive the time of a takeover, or 0 for that of node.yaml.

    See docs/development/architecture/pairs.md.
    """

    @property
    def may_have_tokens(self) -> bool:
        """Whether a node may have ownership tokens and may own the replica records of its groups."""
        return bool(self.policy or self.stage)

    @property
    def allows_third_voter(self) -> bool:
        return not self.policy or self.stage == TOKENS

    def __str__(self) -> str:
        return " ".join(
            [self.policy or "majority", *(self.settings[key] for key in SETTING_KEYS if key in self.settings)]
        )


class StepNumber(NamedTuple):
    """The position of a step among all policy changes of a cluster. A node never returns to an earlier step."""

    generation: int = 0
    """The cluster generation, because a restored backup can have an earlier step."""
    step: int = 0
