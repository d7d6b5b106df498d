"""Reserve disk space on a witness, and report a shortage or a damaged file, as the guard and the agent do on a node."""

import asyncio
import logging
import os
import shutil
import sys

from hasys.api.client import Client, from_node_config
from hasys.api.client.damage_reporter import DamageReporter
from hasys.api.schema.kinds import Ref
from hasys.api.schema.prose_fields import set_prose
from hasys.config import NodeConfig
from hasys.model import event_catalog
from hasys.model.disk_space import describe_shortage
from hasys.model.errors import HasysError
from hasys.store.state_machine import ClusterStateMachine
from hasys.util import disk_reserve
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger(__name__)

SHARED_RESERVE_BYTES = 12 << 20
"""The reserve of each cluster on a shared witness. Its log may use twice the size of the largest shared state."""
_LOW, _RESOLVED = "DiskSpaceLow", "ProblemResolved"


class WitnessDisk:
    """Watches the disk of the data directory. It contacts the leader only if it has something to report."""

    def __init__(self, config: NodeConfig, machine: ClusterStateMachine, *, is_shared: bool) -> None:
        self._config, self._machine = config, machine
        self._reserve_bytes = SHARED_RESERVE_BYTES if is_shared else disk_reserve.DATA_RESERVE_BYTES
        self._is_low: bool | None = None
        self._damage = DamageReporter(config.name, self._send_event, asyncio.to_thread)

    async def run(self) -> None:
        """Check the disk until cancelled."""
        while True:
            await asyncio.sleep(disk_reserve.REPLENISH_SECONDS)
            try:
                await self.update(await asyncio.to_thread(self._replenish_and_measure))
                await self._damage.report_notices([self._config.data_dir])
            except (OSError, HasysError) as error:
                log.debug("cannot report the state of the disk: %s", error)

    async def _send_event(self, event: pb.Event) -> None:
        async with Client(from_node_config(self._config)) as client:
            await client.report(self._config.name, events=[event])

    def _replenish_and_measure(self) -> mpb.DiskSpace:
        path = self._config.data_dir
        disk_reserve.replenish(path, self._reserve_bytes)
        usage = shutil.disk_usage(path)
        space = mpb.DiskSpace(path=str(path), free_bytes=usage.free, total_bytes=usage.total)
        if sys.platform != "win32":
            disk = os.statvfs(path)
            space.free_inodes, space.total_inodes = disk.f_favail, disk.f_files
        return space

    async def update(self, space: mpb.DiskSpace) -> None:
        """Report a shortage or its end. After a ``HasysError``, the next call repeats the event."""
        if self._is_low is None:
            self._is_low = self._has_open_warning()
        warning = describe_shortage(
            space.path, space.free_bytes, space.total_bytes, space.free_inodes, space.total_inodes, was_low=self._is_low
        )
        events = [] if bool(warning) == self._is_low else [self._build_event(warning)]
        if warning or events:
            async with Client(from_node_config(self._config)) as client:
                await client.report(self._config.name, events=events, figures=mpb.NodeFigures(state_disk=space))
            self._is_low = bool(warning)

    def _has_open_warning(self) -> bool:
        """Return whether the last event about this disk, which an earlier process reported, is a warning."""
        own = (obj.event for obj in self._machine.list("Event") if obj.event.node == self._config.name)
        reasons = [event.reason for event in own if _LOW in (event.reason, event.cause)]
        return reasons[-1:] == [_LOW]

    def _build_event(self, warning: str) -> pb.Event:
        node, reason, cause = self._config.name, _LOW if warning else _RESOLVED, warning or _LOW
        severity = event_catalog.get_reason(reason).severity
        event = pb.Event(type=severity.value, reason=reason, node=node, regarding=Ref("Node", "", node).key())
        message = event_catalog.format_message(reason, resource=node, group=node, node=node, cause=cause)
        set_prose(event, message=message, cause=cause)
        return event
