"""Record what a node ran without quorum when that work was not adopted by the cluster.

The other node's work prevails, and the store learns about the episode only through two events. Data written on this
node in the meantime stays where the applications put it. The record tells an administrator when the episode began and
ended, why it happened, and what ran, so that they can find that data. See docs/guides/two-servers.md.
"""

import datetime
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from hasys.api.schema import kinds
from hasys.api.schema.render import dump_yaml, to_json
from hasys.guard.client import OverrideReport
from hasys.reconciler.cluster import persistent_object_cache
from hasys.util.files import replace_file
from hasys.v1 import objects_pb2 as pb

FILE_HEADER = "# {group} ran on {node} in a split brain. The data written during that time is on the disks of {node}.\n"


class SplitBrainRecorder:
    """Writes one YAML file for each quorum override that ended with this node giving up the group."""

    def __init__(self, directory: Path, cache_path: Path, node: str) -> None:
        self._directory = directory
        self._cache_path = cache_path
        """The path of the disk cache, from which the recorder learns which objects ran."""
        self._node = node

    def path_for(self, ended: OverrideReport) -> Path:
        """Return the path of the file for an override that has ended."""
        stamp = datetime.datetime.fromtimestamp(ended.time, datetime.UTC)
        return self._directory / f"{ended.group}-{stamp:%Y%m%dT%H%M%SZ}.yaml"

    def write(self, ended: OverrideReport) -> None:
        """Durably write a file that tells an administrator what this node ran without quorum, when and why.

        The call blocks for as long as the disk does. Raises ``OSError``.
        """
        content = FILE_HEADER.format(group=ended.group, node=self._node) + dump_yaml(self._build_record(ended))
        _write_file(self.path_for(ended), content)

    def _build_record(self, ended: OverrideReport) -> Mapping[str, Any]:
        since = {"from": _format_time(ended.since), "cause": ended.why} if ended.since else {}
        cached = persistent_object_cache.read(self._cache_path)
        objects = [obj for obj, _ in cached.changes if _belongs_to_group(obj, ended.group)] if cached else []
        return {
            "group": ended.group,
            "node": self._node,
            "epoch": ended.epoch,
            **since,
            "to": _format_time(ended.time),
            "end": ended.cause,
            "objects": [to_json(obj, status=False) for obj in objects],
        }


def _belongs_to_group(obj: pb.Object, group: str) -> bool:
    metadata = kinds.metadata(obj)
    return metadata.group == group or (obj.WhichOneof("kind") == "group" and metadata.name == group)


def _format_time(seconds: float) -> str:
    return f"{datetime.datetime.fromtimestamp(seconds, datetime.UTC):%Y-%m-%dT%H:%M:%SZ}"


def _write_file(path: Path, content: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    replace_file(path, content.encode())
