"""Collect the part of a support archive that describes this machine. It needs no running process of hasys."""

import asyncio
import json
import sys
from collections.abc import Callable, Sequence
from functools import partial

from hasys.config import NodeConfig
from hasys.guard.client import connect
from hasys.model.coded_messages import concat
from hasys.model.errors import HasysError
from hasys.node.process_entry import hasys_command
from hasys.node.support_bundle import (
    FETCH_TIMEOUT_SECONDS,
    LOG_LINES,
    ArchiveFiles,
    dump_objects,
    redact_output,
    redact_secrets,
)
from hasys.reconciler.cluster import persistent_object_cache
from hasys.util import commands, systemd


def collect_local_files(config: NodeConfig) -> tuple[ArchiveFiles, list[str]]:
    """Return the files by name, and a line for each part that could not be read."""
    helper = (sys.executable, "-P", "-m", "hasys.node.diagnostics_helper")
    programs = {
        "log.txt": (*helper, "log", str(config.path), str(LOG_LINES)),
        "doctor.txt": hasys_command(config, "doctor"),
        "units.txt": systemd.command_line("list-units", "--all", "--full", "--plain", "hasys*", "standalone-*"),
        "nftables.txt": ("nft", "list", "ruleset"),
        "addresses.txt": ("ip", "address"),
        "routes.txt": ("ip", "route", "show", "table", "all"),
        "mounts.txt": ("cat", "/proc/self/mountinfo"),
        "kernel.txt": ("dmesg",),
    }
    parts: dict[str, Callable[[], str]] = {name: partial(_capture, argv) for name, argv in programs.items()}
    parts["node.yaml"] = lambda: redact_output(config.path.read_bytes())
    if config.me.runs_groups:
        parts["objects.yaml"] = lambda: dump_objects(persistent_object_cache.read_objects(config))
        parts["guard.json"] = lambda: asyncio.run(_query_guard(config))
    if config.standalone_marker.exists():
        parts["standalone.json"] = lambda: config.standalone_marker.read_text("utf-8")
    files: ArchiveFiles = {}
    failures = []
    for name, read in parts.items():
        path = f"{config.name}/local/{name}"
        try:
            files[path] = read()
        except (HasysError, OSError) as error:
            failures.append(concat(path, ": ", str(error)))
    return files, failures


def _capture(argv: Sequence[str]) -> str:
    """Return what a program prints. Its complaints are diagnostic data too."""
    result = commands.run(argv, timeout=FETCH_TIMEOUT_SECONDS, check=False)
    return redact_output((result.exact_stdout + result.stderr).encode(errors="surrogateescape"))


async def _query_guard(config: NodeConfig) -> str:
    async with connect(config.guard_socket) as guard:
        return json.dumps(redact_secrets(await guard.status()), indent=1, ensure_ascii=False)
