"""Follow the key generation in this node's certificate, and stop everything on a machine that has been replaced.

The survivor of a two-node cluster begins a new generation while its groups serve, so its guard must not restart. See
docs/development/architecture/recovery.md.
"""

from contextlib import suppress
from pathlib import Path

from hasys.config import NodeConfig
from hasys.config.replacement_request import Replacement
from hasys.config.state import records
from hasys.guard.core import Guard
from hasys.linux import cgroup
from hasys.model import key_generation
from hasys.model.errors import ConfigRefused
from hasys.util.certificate_validity import read_key_generation

CHECK_INTERVAL_SECONDS = 0.5


class KeyGenerationWatcher:
    """Applies the key generation to a guard. Call :meth:`start` before the guard starts."""

    def __init__(self, config: NodeConfig, guard: Guard, node_cgroup: Path | None) -> None:
        self._config, self._guard, self._node_cgroup = config, guard, node_cgroup
        self._node_key = guard.deps.key

    def start(self) -> None:
        """Check now, and then periodically."""
        with suppress(ConfigRefused):  # The next check tries again.
            self._apply(read_key_generation(self._config.certificate))
        if records.exists(self._config.replaced_marker):
            self._retire()
        self._guard.deps.loop.call_at(self._guard.now() + CHECK_INTERVAL_SECONDS, self.start)

    def _apply(self, generation: int) -> None:
        deps = self._guard.deps
        deps.key = key_generation.bind_key(self._node_key, generation)
        deps.holder.claim_table.key_generation = deps.key_generation = generation
        if deps.gateway is not None:
            deps.gateway.codec.set_key_generation(generation)
            replacement = Replacement.read(self._config)
            if replacement is not None and replacement.peer.name == deps.gateway.rights.peer_name:
                deps.gateway.link.set_peer(replacement.peer)
        if deps.holder.claim_table.is_superseded and not records.exists(self._config.replaced_marker):
            with suppress(OSError):  # This node takes no lock in any case.
                records.write(self._config.replaced_marker, b"")

    def _retire(self) -> None:
        """Give up all groups permanently, and end the agent and the replicas, which would contact the peer."""
        guard, reason = self._guard, key_generation.describe_replaced(self._config.name)
        guard.state.problems["replaced"] = reason
        guard.deps.holder.isolation_timeout = float("inf")
        guard.apply(guard.deps.holder.revoke_all_groups(reason))
        if self._node_cgroup is not None:
            for part in ("agent", "copies"):
                cgroup.kill(self._node_cgroup / part)
