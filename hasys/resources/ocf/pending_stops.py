"""Run the stop action of the OCF resources that a fence or a forced stop could not undo.

This needs neither the store nor the guard, because it must also work on a node that is cut off. The markers
(:mod:`hasys.util.stop_markers`) contain everything that the action needs.
"""

import json
import logging
from collections.abc import Callable
from pathlib import Path

import anyio

from hasys.api.schema.kinds import Ref
from hasys.api.schema.kinds.ocf_resource import KIND
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError
from hasys.resources.adoption_records import RuntimeRecords
from hasys.resources.application.cgroup import AGENT_DIR, GROUPS_DIR, Cgroup
from hasys.resources.application.output_files import OutputFiles
from hasys.resources.application.service_interface import ServicePaths
from hasys.resources.driver import ResourceInstance, TemporaryError
from hasys.resources.ocf.actions import ActionRunner
from hasys.resources.ocf.instance_record import InstanceRecord, stop_instance
from hasys.resources.ocf.stop_requests import DIRECTORY, list_markers
from hasys.util import stop_markers
from hasys.util.files import replace_file

log = logging.getLogger(__name__)

POLL_SECONDS, IDLE_POLL_SECONDS = 0.1, 1.0
"""The intervals between searches for requests, with and without any marker on this node."""
MAX_RETRY_SECONDS = 10.0
"""The longest delay before a failed stop is repeated."""


class StopMarker:
    """The marker of one resource."""

    def __init__(self, records: RuntimeRecords, group: str, name: str) -> None:
        self.path = records.directory / DIRECTORY / group / name
        self.request_path = Path(f"{self.path}{stop_markers.REQUEST_SUFFIX}")
        self._boot_id = records.boot_id

    def exists(self) -> bool:
        return stop_markers.has_marker(str(self.path))

    def write(self, record: InstanceRecord) -> None:
        """Create or update the marker. Raise :class:`TemporaryError` if it cannot be written."""
        try:
            for directory in (self.path.parent.parent, self.path.parent):
                directory.mkdir(parents=True, exist_ok=True, mode=0o700)
            replace_file(self.path, json.dumps({**record.to_json(), "boot": self._boot_id}).encode(), durable=False)
        except OSError as e:
            raise TemporaryError(f"{self.path}: {e.strerror}") from None

    def request_stop(self) -> None:
        stop_markers.request_stop(str(self.path))

    def read_request(self) -> InstanceRecord | None:
        """Return the instance to stop, or None if there is no request from this boot of the machine."""
        try:
            raw = json.loads(self.request_path.read_bytes())
        except FileNotFoundError, ValueError:
            return None
        return InstanceRecord.from_json(raw) if raw.get("boot") == self._boot_id else None

    def remove(self) -> None:
        self.path.unlink(missing_ok=True)


def suggest_manual_stop(error: HasysError, marker: Path) -> str:
    """Return the error of a stop, followed by the way out if the stop can never succeed."""
    return msg(
        "ocf.stop_manually",
        "{cause}; if you stop it manually, confirm that by deleting {path}",
        cause=error,
        path=marker,
    )


class _DetachedPaths(ServicePaths):
    """Paths whose output file is outside the directory of the group, which each teardown of the group deletes."""

    def output_file(self) -> Path:
        try:
            return self.outputs.ensure_file("ocf.actions", self.helper_cgroup.path.name)
        except OSError as e:
            raise TemporaryError(f"{self.outputs.directory}: {e.strerror}") from None


def build_detached_paths(
    node: str, group: str, name: str, purpose: str, base: Cgroup, records: RuntimeRecords, outputs: OutputFiles
) -> ServicePaths:
    """Return the paths for actions that run without a driver. ``purpose`` keeps concurrent ones apart."""
    return _DetachedPaths(
        ResourceInstance(node, group, name, 0),
        cgroup=Cgroup(base.path / GROUPS_DIR / group / name),
        helper_cgroup=Cgroup(base.path / AGENT_DIR / f"{group}.{name}.{purpose}"),
        records=records,
        outputs=outputs,
    )


class PendingStops:
    """Carries out the requested stops of a node, in the reverse order of the starts of each group."""

    def __init__(
        self,
        node: str,
        base: Cgroup,
        records: RuntimeRecords,
        outputs: OutputFiles,
        record_event: Callable[[str, Ref, int, str], None],
    ) -> None:
        self._node, self._base, self._records, self._outputs = node, base, records, outputs
        self._record_event = record_event
        self._reported: set[tuple[str, InstanceRecord]] = set()
        self._busy_groups: set[str] = set()

    async def run(self) -> None:
        """Watch for requests until cancelled."""
        async with anyio.create_task_group() as tasks:
            while True:
                markers = list_markers(self._records)
                groups = {path.parent.name for path in markers if path.suffix == stop_markers.REQUEST_SUFFIX}
                for group in groups - self._busy_groups:
                    self._busy_groups.add(group)
                    tasks.start_soon(self._stop_group, group)
                await anyio.sleep(POLL_SECONDS if markers else IDLE_POLL_SECONDS)

    async def _stop_group(self, group: str) -> None:
        delay = POLL_SECONDS
        while requests := self._read_requests(group):
            # A failure does not hold up the earlier resources, since whatever can be stopped should be.
            results = [await self._stop(group, *request, is_repeated=delay > POLL_SECONDS) for request in requests]
            if not all(results):
                await anyio.sleep(delay)
                delay = min(delay * 2, MAX_RETRY_SECONDS)
        self._busy_groups.discard(group)

    def _read_requests(self, group: str) -> list[tuple[str, InstanceRecord]]:
        """Return the names and records of the resources to stop, latest first. Delete the obsolete requests."""
        requests = []
        for path in (self._records.directory / DIRECTORY / group).glob(f"*{stop_markers.REQUEST_SUFFIX}"):
            if record := StopMarker(self._records, group, path.stem).read_request():
                requests.append((path.stem, record))
            else:
                path.unlink(missing_ok=True)
        return sorted(requests, key=lambda request: -request[1].began_at)

    async def _stop(self, group: str, name: str, record: InstanceRecord, *, is_repeated: bool) -> bool:
        """Stop one resource, and return whether that succeeded.

        Only a repeated failure is reported, because the first attempt may precede the unmount of a disk.
        """
        paths = build_detached_paths(self._node, group, name, "stop", self._base, self._records, self._outputs)
        marker = StopMarker(self._records, group, name)
        try:
            await stop_instance(ActionRunner(record.resource, paths), record, paths.cgroup, needs_proof=True)
        except HasysError as e:
            cause = suggest_manual_stop(e, marker.request_path)
            if is_repeated and (name, record) not in self._reported:
                self._reported.add((name, record))
                log.warning("%s/%s: %s", group, name, cause)
                self._record_event("StopBlocked", Ref(KIND.name, group, name), 0, cause)
            return False
        log.info("%s/%s: stopped after a fence or a forced stop", group, name)
        if (name, record) in self._reported:
            self._reported.remove((name, record))
            self._record_event("ProblemResolved", Ref(KIND.name, group, name), 0, "StopBlocked")
        marker.request_path.unlink(missing_ok=True)
        return True
