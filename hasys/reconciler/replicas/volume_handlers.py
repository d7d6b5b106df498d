"""Bring the files of this node's volumes up to date: the ``fence-peer`` handler, and the unit's wait for the agent."""

import logging
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

import anyio

from hasys.api.schema.kinds import Ref
from hasys.model import drbd_boot, drbd_fencing
from hasys.model.coded_messages import msg
from hasys.model.drbd_volume_config import CONFIG_DIR, from_resource_file, unit_name
from hasys.model.errors import HasysError
from hasys.resources.volume.drbd import DrbdAdmin
from hasys.util import systemd
from hasys.util.async_commands import run_abandonable
from hasys.util.files import path_exists, read_regular, replace_file

log = logging.getLogger(__name__)

INTERVAL_SECONDS = 10.0
UNIT_INTERVAL_SECONDS = 2.0
"""As short as that of the first pulse, so that a snapshot with a pulse also has the changed unit."""
BACKUP_SUFFIX = ".before-handler"


class LocalVolume(NamedTuple):
    """A volume that has a replica on this node."""

    ref: Ref
    uid: str
    resource: str
    device: str


class HandlerUpgrade:
    """Examines each local volume once for each start of the agent, at a time when its replicas are in sync."""

    def __init__(
        self,
        list_volumes: Callable[[], Sequence[LocalVolume]],
        drbd: DrbdAdmin,
        record_event: Callable[[str, Ref, int, str], None],
    ) -> None:
        self._list_volumes, self._drbd, self._record_event = list_volumes, drbd, record_event
        self._examined: set[str] = set()

    async def run(self) -> None:
        while True:
            await anyio.sleep(INTERVAL_SECONDS)
            await self.examine_volumes()

    async def examine_volumes(self) -> None:
        for volume in self._list_volumes():
            if volume.uid not in self._examined and await self._is_in_sync(volume):
                self._examined.add(volume.uid)
                try:
                    await self._upgrade(volume)
                except (HasysError, OSError) as e:  # The doctor and 'hasys data status' report the missing handler.
                    log.warning("cannot add the fence-peer handler to %s: %s", volume.resource, e)

    async def _is_in_sync(self, volume: LocalVolume) -> bool:
        try:
            replicas = (await self._drbd.status(volume.resource, volume.device)).replicas
        except HasysError:
            return False
        return bool(replicas) and all(peer.is_in_sync for peer in replicas)

    async def _upgrade(self, volume: LocalVolume) -> None:
        resource, device = volume.resource, volume.device
        file = CONFIG_DIR / f"{resource}.res"
        if await self._drbd.waits_for_hold(resource, device) is not False:
            return
        if not await run_abandonable(path_exists, file):
            return
        old = (await run_abandonable(read_regular, file)).decode(errors="surrogateescape")
        plan = from_resource_file(old)
        if plan is None or (new := drbd_fencing.add_settings(old, plan.minor, plan.drbd)) is None:
            return  # The file, or its way of fencing, is the user's.
        backup = file.with_name(file.name + BACKUP_SUFFIX)
        if new != old:  # Otherwise an earlier agent ended before it had told the kernel.
            await run_abandonable(_write, backup, old)
            await run_abandonable(_write, file, new)
        if await self._drbd.waits_for_hold(resource, device) is None:  # A syntax error would affect every volume.
            await run_abandonable(_write, file, old)
            log.warning("DRBD rejects %s with the fence-peer handler, so the file was restored", file)
            return
        await self._drbd.set_fencing_policy(resource, drbd_fencing.policy_section(plan.drbd))
        cause = msg(
            "replicated_volume.handler_added",
            "added the fence-peer handler to {path}; the previous file is {backup}",
            path=file,
            backup=backup,
        )
        self._record_event("SettingsChanged", volume.ref, 0, cause)


class UnitUpgrade:
    """Makes the unit of each volume leave the connection to the agent.

    ``list_volumes`` must return none while a rollback is possible, because an earlier agent would never connect them.
    """

    def __init__(
        self,
        list_volumes: Callable[[], Sequence[LocalVolume]],
        agent: drbd_boot.AgentStart,
        record_event: Callable[[str, Ref, int, str], None],
    ) -> None:
        self._list_volumes, self._agent, self._record_event = list_volumes, agent, record_event
        self._failed: set[str] = set()

    async def run(self) -> None:
        while True:
            await self.examine_volumes()
            await anyio.sleep(UNIT_INTERVAL_SECONDS)

    async def examine_volumes(self) -> None:
        for volume in self._list_volumes():
            try:
                await self._upgrade(volume)
            except (HasysError, OSError) as e:
                if volume.uid not in self._failed:
                    log.warning("cannot change the unit of %s: %s", volume.resource, e)
                self._failed.add(volume.uid)

    async def _upgrade(self, volume: LocalVolume) -> None:
        file = systemd.UNIT_DIR / unit_name(volume.resource)
        if not await run_abandonable(path_exists, file):
            return
        old = (await run_abandonable(read_regular, file)).decode(errors="surrogateescape")
        if (new := drbd_boot.postpone_connection(old, volume.resource, self._agent)) == old:
            return
        await run_abandonable(_write, file, new)
        cause = msg(
            "replicated_volume.unit_changed",
            "{path} now connects DRBD at boot only after hasys has checked that the server was not reverted",
            path=file,
        )
        self._record_event("SettingsChanged", volume.ref, 0, cause)
        if systemd.is_running():
            await run_abandonable(systemd.reload)


def _write(path: Path, text: str) -> None:
    mode = path.with_name(path.name.removesuffix(BACKUP_SUFFIX)).stat().st_mode  # It may contain a shared secret.
    replace_file(path, text.encode(errors="surrogateescape"), mode & 0o777)
