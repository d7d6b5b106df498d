"""A restic repository. Each call runs in a process of its own, so a repository that hangs cannot block the caller."""

import json
import os
import re
import shutil
import sys
import time
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from hasys.config import NodeConfig
from hasys.features.backups.restic import access, errors, jobs, layout
from hasys.features.backups.restic.cache import remove_damaged_files
from hasys.features.backups.restic.errors import RepositoryError, RepositoryLocked, RepositoryMissing, build_error
from hasys.features.backups.restic.jobs import ResticJob, SurveyJob, View
from hasys.features.backups.restic.reserve import RESERVE_BYTES, Reserve
from hasys.linux import procfs
from hasys.linux.file_attributes import remove_acls
from hasys.model.coded_messages import concat, msg, program_output
from hasys.model.errors import NotFound
from hasys.model.snapshots import METADATA_PATH, Entry, Snapshot, select_snapshot, unknown_snapshot
from hasys.util import async_commands, dataclass_json
from hasys.util.async_commands import run_abandonable
from hasys.util.backup_secrets import repository_key, secrets_directory
from hasys.util.commands import NO_TIMEOUT, CommandError, Result
from hasys.util.install_hints import install_command

QUERY_STALL_SECONDS, TRANSFER_STALL_SECONDS = 45.0, 300.0
QUERY_RETRIES, TRANSFER_RETRIES = 3, 7
STALE_LOCK_SECONDS = 30 * 60
"""The age at which restic considers a lock abandoned. A live process renews its lock every five minutes."""
_TRANSFERS = ("backup", "restore", "check", "forget", "prune")
_NO_REPACK = "--max-repack-size=0"
_PRUNE, _REPACK = ("prune", _NO_REPACK), ("prune", f"--max-repack-size={RESERVE_BYTES // 2}")
_ID = re.compile(r"[0-9a-f]{4,64}")
_NO_SNAPSHOT = re.compile(r"no matching ID|not a snapshot id|<snapshot/\w+>.*(no such file|not exist)|load snapshot")
_NO_SFTP_SESSION = re.compile(r"unable to start the sftp session")
_NO_FILE = re.compile(r"not found in snapshot")


def open_repository(config: NodeConfig, location: str, secrets: str, cgroup: Path | None = None) -> Repository:
    """Return a repository with this node's secrets of that name, and with a cache in its data directory."""
    return Repository(location, secrets_directory(config.path, secrets), cache_directory(config, location), cgroup)


def cache_directory(config: NodeConfig, location: str) -> Path:
    return config.data_dir.absolute() / "backups" / "cache" / repository_key(location)


class Repository:
    """Methods raise :class:`RepositoryError`, and their cancellation kills restic.

    Those that read take no lock. They thus write nothing, and work in a repository that is locked, full or read-only.
    """

    def __init__(self, location: str, secrets: Path, cache: Path | None = None, cgroup: Path | None = None) -> None:
        self.location = location
        self._secrets, self._cache, self._cgroup = secrets, cache, cgroup

    # ------------------------------------------------------------ reading
    async def read_id(self) -> str:
        """Return the ID of the repository, which shows whether two nodes see the same one."""
        return str(json.loads(await self._read("cat", "config"))["id"])

    async def snapshots(self, group: str = "") -> list[Snapshot]:
        """Return the snapshots of every group of this name, or of all groups, oldest first."""
        items = json.loads(await self._read("snapshots", "--json")) or ()
        found = [item for item in map(layout.read_snapshot, items) if item and group in ("", item.group)]
        return sorted(found, key=lambda item: item.time)

    async def list_files(self, snapshot: str, path: str, *, recursive: bool = False) -> list[Entry]:
        """Return the content of a directory, or the entry of any other file. Raises ``NotFound``."""
        path = str(Path("/", path.lstrip("/")))
        result = await self._run("ls", "--no-lock", "--json", *["--recursive"] * recursive, _check_id(snapshot), path)
        if not (items := _parse_lines(self._check(result, snapshot))):
            raise unknown_snapshot(snapshot)
        entries = [_read_entry(item) for item in items[1:] if Path(item["path"]).is_relative_to(path)]
        if not entries:
            raise _missing_file(snapshot, path)
        return [entry for entry in entries if (entry.path, entry.type) != (path, "dir")]

    async def dump(self, snapshot: str, path: str) -> bytes:
        """Return the content of a small file. Raises ``NotFound``."""
        result = await self._run("dump", "--no-lock", "--", _check_id(snapshot), path)
        if result.status and _NO_FILE.search(result.stderr):
            raise _missing_file(snapshot, path)
        return self._check(result, snapshot)

    async def read_metadata(self, snapshot: str, name: str) -> bytes:
        return await self.dump(snapshot, f"{METADATA_PATH}/{name}")

    async def restore(self, snapshot: str, target: Path | str, include: Sequence[str] = ()) -> None:
        """Restore everything, or the paths ``include``, below ``target``. Raises ``NotFound``.

        The target must be new or empty and closed to other users, because restic follows symbolic links in it.
        """
        arguments = await _restore_arguments(snapshot, str(Path.cwd() / target), include)
        await run_abandonable(_prepare_target, target)
        result = await self._run(*arguments)
        self._check(result, snapshot)
        for path in include:
            if not await run_abandonable(os.path.lexists, f"{target}/{path}"):
                raise _missing_file(snapshot, path)

    async def restore_directories(
        self, snapshot: str, targets: Mapping[str, str], include: Sequence[str] = (), uncover: Iterable[str] = ()
    ) -> None:
        """Restore the content of each directory into its target, which exists and is empty. This needs root.

        ``include`` selects paths, and those that the snapshot lacks are skipped. Without it, an incomplete snapshot is
        an error. For ``uncover``, see :class:`View`.
        """
        counts: dict[str, int] = {}
        if not include:
            stored = select_snapshot(await self.snapshots(), backup_id=_check_id(snapshot))
            counts = {path: count for path, count in stored.directory_files.items() if path in targets}
            for path in targets:
                if not any(map(Path(path).is_relative_to, (*stored.directories, METADATA_PATH))):
                    raise _missing_file(snapshot, path)
        if targets:
            view = View({path: str(Path.cwd() / target) for path, target in targets.items()}, tuple(uncover), True)
            arguments = await _restore_arguments(snapshot, jobs.TARGET_PATH, include or targets)
            self._check(await self._run(*arguments, view=view, expected_files=counts), snapshot)

    # ------------------------------------------------------------ writing
    async def initialize(self) -> bool:
        """Create the repository unless it exists, and return whether it is new."""
        try:
            await self.read_id()
        except RepositoryMissing:
            self._check(await self._run("init"))
            return True
        return False

    async def reserve_space(self) -> None:
        """Hold back the space that deleting backups will need once the repository is full."""
        await Reserve(self.location, self._secrets.absolute()).fill()

    async def back_up(self, description: Snapshot, view: View, parent: str = "") -> Snapshot:
        """Store the trees of a view, and return the description with its ID. This needs root.

        restic does not read a file again whose inode, size and times are those in the snapshot ``parent``.
        """
        result = await self._run_with_lock(
            "backup",
            "--json",
            f"--host={description.cluster}",
            f"--time={datetime.fromtimestamp(description.time, UTC):%Y-%m-%d %H:%M:%S.%f}",
            f"--parent={parent}" if parent else "--force",
            *(f"--tag={tag}" for tag in layout.write_tags(description)),
            *view.trees,
            view=view,
        )
        saved = re.search(r'"snapshot_id":"(\w+)"', result.stdout)
        if result.status and saved:
            with suppress(RepositoryError):  # If it stays, a restore notices that it is incomplete.
                await self._run_with_lock("forget", saved[1])
        self._check(result)
        if saved is None:
            raise errors.classify(self.location, result.stderr)
        if len(saved[1]) == 64:
            return replace(description, id=saved[1])
        return select_snapshot(await self.snapshots(), backup_id=saved[1])  # restic 0.14 abbreviates the ID.

    async def forget(self, snapshots: Sequence[str], *, repack: bool = True) -> None:
        """Delete snapshots and the data that only they use. Without ``repack``, this needs almost no free space."""
        if snapshots:
            forget = "forget", *map(_check_id, snapshots)
            await self._maintain((*forget, "--prune", *(() if repack else (_NO_REPACK,))), forget, _PRUNE, _REPACK)

    async def prune(self) -> None:
        """Delete the data that failed uploads have left behind."""
        await self._maintain(_PRUNE)

    async def check(self, part: int = 1, parts: int = 1) -> None:
        """Check the structure of the repository, and read one of ``parts`` equal parts of its data."""
        await self._maintain(("check", f"--read-data-subset={part}/{parts}"))

    # ------------------------------------------------------------ running restic
    async def _maintain(self, command: Sequence[str], *if_full: Sequence[str]) -> None:
        """Run a command. If it finds no space, lend the reserve to the commands ``if_full``, or to a second attempt."""
        with suppress(errors.RepositoryFull):
            self._check(await self._run_with_lock(*command))
            return
        was_reserved = await Reserve(self.location, self._secrets.absolute()).release()
        try:
            for arguments in if_full or (command,):
                self._check(await self._run_with_lock(*arguments))
        finally:
            if was_reserved:
                await self.reserve_space()

    async def _run_with_lock(self, *arguments: str, view: View | None = None) -> Result:
        result = await self._run(*arguments, view=view)
        error = errors.classify(self.location, result.stderr, result.status) if result.status else None
        if isinstance(error, RepositoryLocked) and await self._is_safe_to_unlock():
            self._check(await self._run("unlock"))  # This removes only stale locks.
            return await self._run(*arguments, view=view)
        return result

    async def _is_safe_to_unlock(self) -> bool:
        """restic tests the owner of a recent lock with SIGHUP. After a reboot, that PID may belong to the service."""
        for name in (await self._read("list", "locks")).decode().split():
            result = await self._run("cat", "--no-lock", "lock", name)
            if result.status:  # It was released meanwhile.
                continue
            lock = json.loads(result.stdout_bytes)
            is_recent = time.time() - datetime.fromisoformat(lock["time"]).timestamp() <= STALE_LOCK_SECONDS
            program = procfs.read_value(f"/proc/{lock['pid']}/comm")
            if is_recent and lock.get("hostname") == os.uname().nodename and program not in ("", "restic"):
                return False
        return True

    async def _read(self, command: str, *arguments: str) -> bytes:
        return self._check(await self._run(command, "--no-lock", *arguments))

    async def _run(
        self, command: str, *arguments: str, view: View | None = None, expected_files: Mapping[str, int] | None = None
    ) -> Result:
        if (program := shutil.which("restic")) is None:
            raise errors.ResticMissing(
                msg(
                    "restic.not_installed", "restic is not installed; run: {command}", command=install_command("restic")
                )
            )
        options, environment = access.build_access(self.location, self._secrets.absolute())
        job = ResticJob(
            (program, command, "--quiet", *options, *arguments),
            environment,
            TRANSFER_STALL_SECONDS if command in _TRANSFERS else QUERY_STALL_SECONDS,
            TRANSFER_RETRIES if command in _TRANSFERS else QUERY_RETRIES,
            str(self._cache or ""),
            view,
            expected_files or {},
        )
        if command == "restore":  # It cannot be repeated in the same target.
            await self._repair_cache()
        result = await run_helper(job, self.location, self._cgroup)
        # A listing succeeds without the snapshots that it cannot read.
        is_damaged = isinstance(errors.classify(self.location, result.stderr), errors.RepositoryDamaged)
        is_damaged |= result.status == jobs.UNREADABLE_DATA  # That includes the trees of the parent snapshot.
        if is_damaged and command != "restore" and await self._repair_cache():
            result = await run_helper(job, self.location, self._cgroup)
        if result.status and _NO_SFTP_SESSION.search(result.stderr):
            return Result(result.argv, result.status, b"", await self._ask_ssh(environment) + result.stderr_bytes)
        return result

    async def _repair_cache(self) -> bool:
        return self._cache is not None and await run_abandonable(remove_damaged_files, self._cache)

    async def _ask_ssh(self, environment: Mapping[str, str]) -> bytes:
        """Return why ssh cannot connect. restic does not always pass that on."""
        with suppress(CommandError):
            if ssh := access.ssh_command(self.location, self._secrets.absolute()):
                argv = [*ssh, "-s", "sftp"]
                result = await async_commands.run(
                    argv, timeout=QUERY_STALL_SECONDS, check=False, environment=environment
                )
                return result.stderr_bytes
        return b""

    def _check(self, result: Result, snapshot: str = "") -> bytes:
        """Return the output of a run that has succeeded."""
        match result.status:
            case 0:
                return result.stdout_bytes
            case jobs.STALLED:
                raise build_error(
                    errors.RepositoryUnreachable, self.location, msg("restic.stalled", "it has stopped responding")
                )
            case jobs.DISK_LOW:
                raise build_error(
                    errors.RepositoryFull,
                    self.location,
                    msg("restic.disk_reserved", "the node needs the rest of that disk"),
                )
            case jobs.FILES_MISSING:
                raise errors.RepositoryDamaged(
                    msg("restic.incomplete", "backup {id} lacks some of its files; choose another one", id=snapshot[:8])
                )
        error = errors.classify(self.location, result.stderr or f"exit status {result.status}", result.status)
        is_unexplained = type(error) is RepositoryError
        if is_unexplained and snapshot and _NO_SNAPSHOT.search(result.stderr):
            raise unknown_snapshot(snapshot)
        if result.status == jobs.UNREADABLE_DATA and is_unexplained:
            raise build_error(errors.UnreadableData, self.location, program_output(result.stderr.strip()[:300]))
        if snapshot and isinstance(error, errors.RepositoryFull):  # A reader does not write to the repository.
            raise RepositoryError(msg("restic.target_full", "the disk has no space for the restored files"))
        if snapshot and isinstance(error, errors.RepositoryDamaged):
            hint = msg("restic.maybe_pruned", "if old backups were being deleted at that moment, try again first")
            raise errors.RepositoryDamaged(concat(str(error), "; ", hint))
        raise error


async def run_helper(job: ResticJob | SurveyJob, key: str, cgroup: Path | None) -> Result:
    """Run the helper process. While an earlier one with the same key hangs in the kernel, no other one starts."""
    request = dataclass_json.encode(jobs.Request(job, os.getpid(), str(cgroup or "")))
    argv = (sys.executable, "-P", "-m", "hasys.features.backups.restic")
    try:
        return await async_commands.run(
            argv, timeout=NO_TIMEOUT, check=False, stdin=request, cwd="/", new_session=True, key=(argv, key)
        )
    except CommandError as error:
        raise build_error(RepositoryError, key, str(error)) from None


def _check_id(snapshot: str) -> str:
    if not _ID.fullmatch(snapshot):
        raise unknown_snapshot(snapshot)
    return snapshot


async def _restore_arguments(snapshot: str, target: str, include: Iterable[str]) -> list[str]:
    patterns = [re.sub(r"[\\*?\[]", r"\\\g<0>", path) for path in include]
    options = [*(f"--include={p}" for p in patterns), *["--sparse"] * await can_restore_holes()]
    return ["restore", "--no-lock", f"--target={target}", *options, _check_id(snapshot)]


async def can_restore_holes() -> bool:
    """Return whether the installed restic has the option ``--sparse``, which came with version 0.15."""
    with suppress(CommandError):  # The restore itself reports a restic that cannot run.
        result = await async_commands.run(("restic", "restore", "--help"), timeout=QUERY_STALL_SECONDS)
        return "--sparse" in result.stdout
    return False


def _prepare_target(target: Path | str) -> None:
    with suppress(OSError):  # restic reports a target that it cannot use.
        os.makedirs(target, 0o700, exist_ok=True)
        remove_acls(target)


def _parse_lines(output: bytes) -> list[Any]:
    return [json.loads(line) for line in output.splitlines() if line.startswith(b"{")]


def _read_entry(item: Mapping[str, Any]) -> Entry:
    mtime = 0.0
    with suppress(KeyError, ValueError):
        mtime = datetime.fromisoformat(item["mtime"]).timestamp()
    size, mode = item.get("size", 0), item.get("mode", 0) & 0o777
    return Entry(item["path"], item["type"], size, mtime, mode, item.get("uid", 0), item.get("gid", 0))


def _missing_file(snapshot: str, path: str) -> NotFound:
    return NotFound(msg("restic.no_such_file", "backup {id} does not contain {path}", id=snapshot[:8], path=path))
