"""Collect diagnostic data without secrets into one archive."""

import asyncio
import io
import json
import tarfile
import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any

from hasys.api.schema.json_output import event_json, inventory_json, status_json
from hasys.api.schema.kinds import kind_of
from hasys.api.schema.render import dump_yaml, message_to_json, to_json
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.model.output_decoding import decode_output
from hasys.model.secret_patterns import REDACTED, redact_text
from hasys.v1 import objects_pb2 as pb

if TYPE_CHECKING:
    from hasys.api.client import Client


LOG_LINES = 20_000
"""The number of lines that are collected from each node's log."""
FETCH_TIMEOUT_SECONDS = 30.0
"""Time limit for fetching one part of the archive, such as the log of a node."""
MAX_CONCURRENT_NODES = 8
"""The number of nodes that are queried concurrently."""
_SECRET_FIELDS = frozenset({"env", "options"})
"""The fields in which users put passwords: the environment of programs and the options of fence agents."""
ArchiveFiles = dict[str, str | bytes]


async def collect_files(cluster: Client) -> tuple[ArchiveFiles, list[str]]:
    """Return the files of the archive by name, and a line for each part that could not be fetched.

    A missing part is not an error, because the cluster may be unhealthy.
    """
    files: ArchiveFiles = {}
    status = await cluster.status()
    files["status.json"] = _dump_redacted(status_json(status))

    failures: list[str] = []

    async def collect_part(name: str, read: Callable[[], Awaitable[str | bytes]]) -> bool:
        try:
            async with asyncio.timeout(FETCH_TIMEOUT_SECONDS):
                files[name] = await read()
        except (HasysError, TimeoutError) as e:
            failures.append(
                concat(
                    name,
                    ": ",
                    str(e)
                    or msg(
                        "support_bundle.part_timeout", "no response within {seconds:g} s", seconds=FETCH_TIMEOUT_SECONDS
                    ),
                )
            )
            return False
        return True

    async def fetch_objects() -> str:
        is_observed = status.cluster.observed
        all_objects = (
            await cluster.list(stale=not (status.cluster.quorum or is_observed), observed=is_observed)
        ).objects
        files["events.json"] = _dump_redacted([event_json(obj.event) for obj in all_objects if obj.HasField("event")])
        files["operations.json"] = _dump_redacted(
            [_operation_json_without_output(o.operation) for o in all_objects if o.HasField("operation")]
        )
        return dump_objects(all_objects)

    await collect_part("objects.yaml", fetch_objects)
    semaphore = asyncio.Semaphore(MAX_CONCURRENT_NODES)

    async def collect_node(name: str) -> None:
        async with semaphore:
            if await collect_part(f"{name}/inventory.json", lambda: _fetch_inventory(cluster, name)):
                await collect_part(f"{name}/log.txt", lambda: _fetch_log(cluster, name))

    await asyncio.gather(*(collect_node(view.name) for view in status.nodes))
    return files, failures


def dump_objects(objects: Iterable[pb.Object]) -> str:
    """Return the objects other than events and operations as redacted YAML."""
    settings = (obj for obj in objects if kind_of(obj) and not (obj.HasField("event") or obj.HasField("operation")))
    return "---\n".join(dump_yaml(redact_secrets(to_json(obj))) for obj in settings)


async def _fetch_inventory(cluster: Client, node: str) -> str:
    return _dump_redacted(inventory_json(await cluster.inventory(node)))


async def _fetch_log(cluster: Client, node: str) -> str:
    return redact_output(b"".join([response.text async for response in cluster.logs(node, lines=LOG_LINES)]))


def redact_output(data: bytes) -> str:
    # Redact first, because Korean decoding can join a stray byte with the first letter of a keyword.
    return decode_output(redact_text(data.decode(errors="surrogateescape")).encode(errors="surrogateescape"))


def _operation_json_without_output(operation: pb.Operation) -> Any:
    """Return an operation as JSON, without the output and the reply of its command."""
    stripped = pb.Operation()
    stripped.CopyFrom(operation)
    stripped.status.run.ClearField("output")
    stripped.status.run.ClearField("reply")
    return message_to_json(stripped)


def _dump_redacted(value: Any) -> str:
    return json.dumps(redact_secrets(value), indent=1, ensure_ascii=False) + "\n"


def redact_secrets(value: Any) -> Any:
    """Return a copy of a JSON value in which the secrets that a field name or a text pattern reveals are redacted."""
    match value:
        case dict():
            return {
                name: dict.fromkeys(item, REDACTED)
                if name in _SECRET_FIELDS and isinstance(item, dict)
                else redact_secrets(item)
                for name, item in value.items()
            }
        case list():
            return [redact_secrets(item) for item in value]
        case str():
            return redact_text(value)
    return value


def pack_archive(files: ArchiveFiles, directory: str) -> bytes:
    """Return a gzip-compressed tar archive with all files in one directory."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        for name, content in _sorted_entries(files):
            entry = tarfile.TarInfo(f"{directory}/{name}")
            entry.size, entry.mtime, entry.mode = len(content), int(time.time()), 0o600
            archive.addfile(entry, io.BytesIO(content))
    return buffer.getvalue()


def _sorted_entries(files: ArchiveFiles) -> Iterator[tuple[str, bytes]]:
    for name, content in sorted(files.items()):
        yield name, content.encode() if isinstance(content, str) else content
