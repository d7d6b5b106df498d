"""Follow the steps of a policy change on this node, and confirm each one to the leader.

The node first saves the step's mode, then the agent and the guard switch to it. The node confirms the step once nothing
that it did under the previous mode is unknown to the store. See docs/development/architecture/pairs.md.
"""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import replace

import anyio
from anyio import to_thread

from hasys.api.schema.prose_fields import set_prose
from hasys.config import NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.config.node_yaml_parser import load
from hasys.config.policy_mode import DISARMED, Mode, StepNumber
from hasys.config.policy_mode_file import SavedMode
from hasys.lease.policy_change import MAJORITY_MODE, PolicyRecord
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError, Unavailable
from hasys.reconciler.cluster.in_memory_object_cache import ObjectCache
from hasys.reconciler.state_sender_base import ChangeSender
from hasys.store import sealed_arbiter_files
from hasys.v1 import api_pb2

log = logging.getLogger(__name__)

POLL_SECONDS = 0.1
"""The interval between two checks of a step that is not complete."""
REPORT_DELAY_SECONDS = 2.0
"""How long an obstacle must last before it is reported. Most end by themselves within a TTL."""


class PolicyFollower(ChangeSender):
    """Keeps this node in the mode that the Cluster object prescribes. Notify it when that or a Node object changes.

    ``apply_in_guard`` is :meth:`hasys.reconciler.guard.connection.GuardConnection.apply_policy`.
    """

    def __init__(
        self,
        config: NodeConfig,
        cache: ObjectCache,
        apply_in_guard: Callable[[StepNumber, bool], Awaitable[None]],
        confirm: Callable[[api_pb2.ConfirmPolicyStepRequest], Awaitable[object]],
    ) -> None:
        super().__init__("cannot report the progress of the policy change yet")
        self._config, self._cache, self._apply_in_guard, self._confirm = config, cache, apply_in_guard, confirm
        self.mode: Mode = config.mode
        """The mode that the agent follows."""
        self.on_change: Callable[[], None] = lambda: None
        self.find_obstacle: Callable[[], str] = str
        """Returns which replica record has changes that the store may lack, or ""."""
        self._number = config.policy_step
        self._saved: SavedMode | None = None
        self._completed: StepNumber | None = None
        self._blocked_since: float | None = None

    async def _send(self) -> None:
        record, cache, node = self._cache.policy, self._cache, self._config.name
        if (record is None and self._number == StepNumber()) or not cache.synced or cache.stale:
            return
        record = record or PolicyRecord(Mode(self._config.initial_policy))  # An older backup has been restored.
        number = StepNumber(cache.cluster_generation, record.step)
        if number < self._number or (number == self._number and await self._has_saved_other_mode(record)):
            # The store is behind. Unless it has been deposed, this node took its steps as a competing survivor.
            generation, step = self._number
            request = api_pb2.ConfirmPolicyStepRequest(node=node, step=step + 1, generation=generation)
            # Without an obstacle, this would confirm a step that the node has not taken.
            set_prose(request, obstacle=msg("policy_change.loading", "the policy is being loaded"))
            await self._confirm(request)
            return
        obstacle = await self._complete_step(record, number)
        now = anyio.current_time()
        self._blocked_since = (self._blocked_since or now) if obstacle else None
        is_awaited = record.previous is not None and not record.excludes(node) and node not in record.confirmed
        is_due = self._blocked_since is None or (
            now > self._blocked_since + REPORT_DELAY_SECONDS and obstacle != record.obstacles.get(node)
        )
        if is_awaited and is_due:
            request = api_pb2.ConfirmPolicyStepRequest(node=node, step=number.step, generation=number.generation)
            set_prose(request, obstacle=obstacle)
            await self._confirm(request)
        if obstacle:
            await anyio.sleep(POLL_SECONDS)
            self.schedule_send()

    async def _has_saved_other_mode(self, record: PolicyRecord) -> bool:
        if record.absent or record.member or not record.mode.policy:
            return False  # The node may follow the majority instead of the record's mode.
        saved = self._saved or await to_thread.run_sync(SavedMode.read, self._config.mode_file)
        return saved is not None and saved.mode != record.mode

    async def _complete_step(self, record: PolicyRecord, number: StepNumber) -> str:
        """Enter the record's mode, and return why the step is not complete, or ""."""
        saved = self._mode_to_save(record, number)
        is_arming = saved.mode.stage == DISARMED and record.target == replace(saved.mode, stage="")
        try:
            if saved != self._saved:
                await to_thread.run_sync(self._save, saved)
                self._saved, self._number = saved, number
            if saved.mode != self.mode:
                self.mode = saved.mode
                log.info("policy: %s%s", saved.mode, f" ({saved.mode.stage})" if saved.mode.stage else "")
                self.on_change()
            if self._completed != number:
                await self._apply_in_guard(number, is_arming)
        except HasysError as e:
            return str(e)
        if record.previous is not None and self._completed != number and (obstacle := self.find_obstacle()):
            return obstacle
        self._completed = number
        return ""

    def _mode_to_save(self, record: PolicyRecord, number: StepNumber) -> SavedMode:
        node, nodes = self._config.name, self._cache.nodes
        mode = MAJORITY_MODE if record.excludes(node) else record.mode
        if record.absent:
            return SavedMode(number, mode, absent=record.absent if mode.may_have_tokens else "")
        peer = min(nodes.keys() - {node, record.member}, default="") if mode.policy else ""
        return SavedMode(
            number, mode, SavedMode.describe_peer(member_from_proto(peer, nodes[peer].spec)) if peer else None
        )

    def _save(self, saved: SavedMode) -> None:
        """Write the mode durably. Raise ``HasysError`` if that fails, or if the node could not start with it."""
        path = self._config.mode_file
        listed = load(self._config.path, SavedMode(saved.number, MAJORITY_MODE)).members
        if [SavedMode.describe_peer(member) for member in listed if member.name != self._config.name] == [saved.peer]:
            saved = replace(saved, peer=None)  # A later correction of node.yaml then takes effect.
        if (before := SavedMode.read(path)) == saved:
            return
        load(self._config.path, saved)
        try:
            if saved.mode.sealed_files not in ("", before.mode.sealed_files if before else ""):
                sealed_arbiter_files.install(self._config, saved.mode.sealed_files)
            saved.write(path)
        except OSError as e:
            raise Unavailable(concat(path, ": ", e.strerror or str(e))) from None
