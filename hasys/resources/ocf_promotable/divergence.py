"""Quarantine the files of Redis or MariaDB before the instance follows a primary that may lack its writes.

Redis replaces its data when it follows a primary, and MariaDB rolls back its last commits when it starts as a replica.
The instance therefore waits for the copy, unless an operator gives up its writes.
"""

import logging
from contextlib import suppress
from pathlib import Path

import anyio
from anyio import to_thread

from hasys.config.state import quarantine
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.model.placement_records import RECOVERY_JUMP
from hasys.resources.driver import TemporaryError
from hasys.resources.ocf_promotable import mysql, redis, term_note
from hasys.resources.ocf_promotable.service import NodeServices, PromotableService
from hasys.resources.ocf_promotable.shared_state import GIVEN_UP_ATTRIBUTE, LOST_ATTRIBUTE, OUTDATED, SharedState

log = logging.getLogger(__name__)


class DivergedData:
    """The data of the instance on this node, as far as it may exist nowhere else."""

    def __init__(self, services: NodeServices, service: PromotableService, state: SharedState) -> None:
        self._services, self._service, self._state, self._node = services, service, state, services.node
        self._note = services.data_directory / f"{service.resource.metadata.uid}.term"
        """The file with "promoted TERM" or "kept TERM". A recovery can discard the store's record of a promotion."""
        self._held_term = self._waived_term = 0
        """The first safe term for which the copy has failed, and that for which an operator has given it up."""
        self._noted_term = 0
        self._is_redis = redis.is_redis(service.resource.spec.agent)
        self._has_known_files = self._is_redis or mysql.is_mysql(service.resource.spec.agent)

    async def note_promotion(self) -> None:
        """Remember that the instance is promoted. The promotion does not wait for this, or depend on it."""
        term = self._state.instance(self._node).term
        if self._service.local.is_fenceable and term != self._noted_term:
            self._noted_term = term
            try:
                await self._write_note(f"promoted {term}")
            except OSError as error:
                log.warning("%s: cannot record the promotion: %s", self._service.ref, error)

    async def is_at_risk(self) -> bool:
        """Return whether the instance must not follow a primary before :meth:`preserve` has run."""
        if not self._has_known_files:
            return False
        note = await self._read_note()
        own, primary = self._state.instance(self._node), self._state.record.primary
        if primary == self._node or (not primary and own.data != OUTDATED):
            return False
        if (promoted := note.removeprefix("promoted ")).isdecimal() and int(promoted) > own.term:
            return True
        return 0 < own.term < self._first_safe_term and note != f"kept {self._first_safe_term}"

    @property
    def _first_safe_term(self) -> int:
        """The first term after the last recovery, and after the last loss of this instance's writes."""
        record, own = self._state.record, self._state.instance(self._node)
        # A primary that has served through a recovery keeps its earlier term, and lacks nothing.
        term = record.followed_terms.get(record.primary) or record.term
        recovered = term - term % RECOVERY_JUMP if own.data == OUTDATED else 0
        lost = (int(own.forever_attributes.get(name, "0")) for name in (GIVEN_UP_ATTRIBUTE, LOST_ATTRIBUTE))
        return max(recovered, max(lost) + 1)

    async def flush(self) -> None:
        """Write data that is at risk to disk, before the instance stops. Raise ``TemporaryError`` on failure."""
        try:
            if self._is_redis and await self.is_at_risk() and self._waived_term != self._first_safe_term:
                await redis.save(await self._service.load_parameters())
        except (HasysError, OSError) as error:
            raise self._hold(error) from None

    async def preserve(self) -> None:
        """Copy the files of the stopped instance if they are at risk. Raise ``TemporaryError`` on failure."""
        try:
            if await self.is_at_risk():
                term = self._first_safe_term
                if self._waived_term != term:
                    parameters = await self._service.load_parameters()
                    # The copy must end before the instance starts, and must not take one of the agent's threads.
                    await to_thread.run_sync(self._copy_files, parameters, limiter=anyio.CapacityLimiter(1))
                await self._write_note(f"kept {term}")
        except (HasysError, OSError) as error:
            raise self._hold(error) from None
        self._held_term = self._waived_term = 0

    @property
    def is_held(self) -> bool:
        """Whether the copy has failed, so that :meth:`give_up` would have an effect."""
        return bool(self._held_term)

    def give_up(self) -> bool:
        """Let the instance follow without the copy that has failed, and return whether one has."""
        self._waived_term = self._held_term
        return self.is_held

    async def forget(self) -> None:
        with suppress(OSError):
            await to_thread.run_sync(term_note.remove, self._note)

    def _copy_files(self, parameters: dict[str, str]) -> None:
        files: dict[str, Path] = (redis.list_data_files if self._is_redis else mysql.list_data_files)(parameters)
        if files:
            ref, reason = self._service.ref, msg("promotable.diverged", "it may have writes that the new primary lacks")
            origin = quarantine.Origin(ref.kind, ref.group, ref.name, str(next(iter(files.values()))), reason)
            parent = self._services.data_directory / "quarantine"
            # Nothing deletes the copies, and repeated failovers must not leave the service without room to grow.
            quarantine.check_space(parent, 2 * sum(map(quarantine.disk_usage, files.values())), origin.path)
            self._services.quarantine.copy(origin, files, parent)

    async def _read_note(self) -> str:
        return await to_thread.run_sync(term_note.read, self._note)

    async def _write_note(self, text: str) -> None:
        await to_thread.run_sync(term_note.write, self._note, text)

    def _hold(self, error: Exception) -> TemporaryError:
        self._held_term = self._first_safe_term
        return TemporaryError(
            msg(
                "promotable.held_for_quarantine",
                t"it may have writes that the new primary lacks, and does not follow it until they are quarantined: "
                t"{error}; to give them up instead, run 'hasys recover {self._service.ref.group}'",
            )
        )
