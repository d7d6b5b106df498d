"""Driver for Share resources, which export a directory over NFS or SMB only from the node that holds the group.

NFS shares are managed with exportfs(8). SMB shares are defined in a file below /run that smb.conf includes, so no share
survives a reboot. Closing a share also closes whatever the server holds open below it. Otherwise the disk could not be
unmounted.
"""

import shlex
from abc import ABC, abstractmethod
from collections.abc import Iterable
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from uuid import UUID

import anyio
from anyio import to_thread

from hasys.api.schema.kinds.share import KIND
from hasys.comparison.requirements import Invocation, Requirements
from hasys.linux.disks.mount_namespaces import mount_table
from hasys.linux.disks.mounts_holding_disk import is_below
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import HasysError
from hasys.model.failure_reason_extraction import best_error_line
from hasys.model.mount_table import Mount
from hasys.resources.driver import Driver, DriverContext, FenceTarget, PermanentError, State, TemporaryError
from hasys.resources.kind_registration import Implementation
from hasys.util.async_commands import CommandRunner, run_abandonable
from hasys.util.commands import CommandHung
from hasys.util.files import PUBLIC_MODE, lock_directory, replace_file
from hasys.util.install_hints import install_command
from hasys.v1 import objects_pb2 as pb

CHECK_SECONDS = 5.0
"""The interval between checks that the share is still exported."""
COMMAND_TIMEOUT_SECONDS = 10.0
"""The timeout for one command."""
RUN_DIR = Path("/run/hasys")
"""The directory for SMB share definitions, which must not survive a reboot."""
PACKAGES = {"exportfs": "nfs-kernel-server", "testparm": "samba", "smbcontrol": "samba"}


class ShareExporter(ABC):
    """The interface for exporting one share through a file server."""

    def __init__(self) -> None:
        self._runner = CommandRunner()

    @abstractmethod
    async def open(self) -> None:
        """Export the share. Raise ``HasysError`` on failure."""

    @abstractmethod
    async def close(self, *, force: bool) -> None:
        """Withdraw the share, whether or not it is exported. Raise ``HasysError`` on failure.

        ``force`` means that the group's other resources are not being stopped gracefully either.
        """

    @abstractmethod
    async def check(self) -> str:
        """Return why clients may not reach the share, or "" if it is exported. Raise ``HasysError`` on failure."""

    @abstractmethod
    async def withdraw_obsolete(self, previous: ShareExporter) -> None:
        """Withdraw whatever the ``previous`` exporter of the same share offers and this one does not."""

    @abstractmethod
    def shell_scripts(self) -> tuple[str, str]:
        """Return the scripts that export and withdraw the share without hasys."""

    async def _run(self, *argv: str) -> str:
        """Run a command and return its output. Raise ``HasysError`` if it fails."""
        try:
            code, output = await self._runner.run(argv, COMMAND_TIMEOUT_SECONDS)
        except CommandHung as e:
            raise TemporaryError(
                msg("share.command_hung", "an earlier {program} command is hanging ({error})", program=argv[0], error=e)
            ) from None
        except OSError as e:
            raise PermanentError(
                msg(
                    "share.tool_missing",
                    "cannot run {program}: {error}; run '{command}' on this node",
                    program=argv[0],
                    error=e.strerror,
                    command=install_command(PACKAGES[argv[0]]),
                )
            ) from None
        if code != 0:
            cause = (
                msg("share.command_timeout", "timed out after {seconds:g} s", seconds=COMMAND_TIMEOUT_SECONDS)
                if code is None
                else best_error_line(output) or msg("application.exit_status", "exit status {status}", status=code)
            )
            raise TemporaryError(concat(" ".join(argv[:2]), ": ", cause))
        return output


class NfsExporter(ShareExporter):
    """An export of the kernel NFS server, which serves all shares of the machine.

    Files that an NFSv4 client has open keep the disk busy until the server expires the client, which by itself may take
    a day. A server that moves with the group (the ``nfs`` module) is stopped after the share instead. That server must
    not expire its clients, or the next node would not let them reclaim their locks.
    """

    NFSD_DIR = Path("/proc/fs/nfsd")
    FLOATING_SERVER_FILE = RUN_DIR / "nfs-server"
    """A file written by whatever started a server that moves with a group. It names the directory of that share."""

    def __init__(self, spec: pb.ShareSpec, uid: str) -> None:
        """Create the exporter. The share's ``uid`` determines the fsid, by which clients recognize it on another
        node.
        """
        super().__init__()
        self._path = spec.path
        options = ["ro" if spec.read_only else "rw", *spec.options]
        if not any(option.startswith("fsid=") for option in options):
            options.append(f"fsid={UUID(bytes=sha256(uid.encode()).digest()[:16])}")
        self._options = ",".join(options)
        self._exports = [f"{f'[{client}]' if ':' in client else client}:{spec.path}" for client in spec.clients]

    async def open(self) -> None:
        if error := self._nfsd_not_running_error():
            raise PermanentError(error)
        for export in self._exports:
            await self._run("exportfs", "-o", self._options, export)

    async def close(self, *, force: bool) -> None:
        for export in self._exports:
            with suppress(HasysError):  # It was not exported.
                await self._run("exportfs", "-u", export)
        with suppress(PermanentError):  # Without exportfs there are no exports.
            await self._run("exportfs", "-f")
        with anyio.move_on_after(COMMAND_TIMEOUT_SECONDS):  # A server that waits for a dead disk releases nothing.
            await run_abandonable(self._release_client_state, force)

    def shell_scripts(self) -> tuple[str, str]:
        exports = shlex.join(self._exports)
        return f"exportfs -o {shlex.quote(self._options)} {exports}", f"exportfs -u {exports}; exportfs -f"

    def _release_client_state(self, force: bool) -> None:
        """Release the open files and locks of clients, which would keep the disk from being unmounted."""
        if self.FLOATING_SERVER_FILE.exists() and self.FLOATING_SERVER_FILE.read_text().rstrip("\n") == self._path:
            if force:
                (self.NFSD_DIR / "threads").write_text("0\n")
            return
        with suppress(OSError):  # NFSv3
            (self.NFSD_DIR / "unlock_filesystem").write_text(self._path)
        marker = _nfsd_superblock_id(self._path, mount_table())
        for client in self.NFSD_DIR.glob("clients/*") if marker else ():
            with suppress(OSError):  # The client has just gone.
                if marker in (client / "states").read_text(errors="replace"):
                    (client / "ctl").write_text("expire\n")

    async def withdraw_obsolete(self, previous: ShareExporter) -> None:
        for export in set(previous._exports) - set(self._exports) if isinstance(previous, NfsExporter) else ():
            await self._run("exportfs", "-u", export)

    async def check(self) -> str:
        if error := self._nfsd_not_running_error():
            return error
        exported = {line.split()[0] for line in (await self._run("exportfs", "-s")).splitlines() if line.strip()}
        return "" if self._path in exported else msg("share.not_exported", t"{self._path} is not exported")

    def _nfsd_not_running_error(self) -> str:
        try:
            is_running = int((self.NFSD_DIR / "threads").read_text()) > 0
        except OSError, ValueError:
            is_running = False
        return (
            ""
            if is_running
            else msg(
                "share.nfs_not_running",
                "the NFS server is not running on this node; run 'systemctl enable --now nfs-server'",
            )
        )


def _nfsd_superblock_id(path: str, mounts: Iterable[Mount]) -> str:
    """Return the text that identifies the file system in nfsd's lists of client state, or "" if it is not mounted."""
    parents = [mount for mount in mounts if is_below(path, mount.point)]
    if not parents:
        return ""
    major, minor = max(reversed(parents), key=lambda mount: len(mount.point)).device.split(":")
    return f'superblock: "{int(major):02x}:{int(minor):02x}:'


class SmbExporter(ShareExporter):
    """A share of the Samba server."""

    def __init__(self, spec: pb.ShareSpec, group: str, name: str, directory: Path = RUN_DIR) -> None:
        super().__init__()
        self._spec = spec
        self._name = spec.name or name
        self._index_file = directory / "smb.conf"
        """The file that includes the file of every share, because Samba cannot include a directory."""
        self._file = directory / "smb" / f"{group}.{name}.conf"

    async def open(self) -> None:
        await to_thread.run_sync(self._write_config)
        await self._run("smbcontrol", "all", "reload-config")
        if error := await self.check():
            raise PermanentError(error)

    async def close(self, *, force: bool) -> None:
        if not self._file.exists():
            return
        await to_thread.run_sync(self._remove_config)
        with suppress(HasysError):  # Without a server there are no clients.
            await self._run("smbcontrol", "all", "reload-config")
            await self._run("smbcontrol", "smbd", "close-share", self._name)

    async def withdraw_obsolete(self, previous: ShareExporter) -> None:
        if isinstance(previous, SmbExporter) and previous._name != self._name:
            await self._run("smbcontrol", "smbd", "close-share", previous._name)

    async def check(self) -> str:
        if f"[{self._name}]" not in (await self._run("testparm", "-s")).splitlines():
            return msg(
                "share.samba_include_missing",
                "the share is missing from the Samba configuration; add 'include = {path}' at the end of smb.conf",
                path=self._index_file,
            )
        try:
            await self._run("smbcontrol", "smbd", "ping")
        except TemporaryError:
            return msg(
                "share.samba_not_running",
                "Samba is not running on this node; run 'systemctl enable --now smbd' ('smb' on Red Hat and SUSE)",
            )
        return ""

    def shell_scripts(self) -> tuple[str, str]:
        directory, file, index = (shlex.quote(str(path)) for path in (self._file.parent, self._file, self._index_file))
        write = f"mkdir -p {directory} && printf %s {shlex.quote(self._render_config())} >{file}"
        reload = "smbcontrol all reload-config"
        return (
            f"{write} && echo include = {file} >>{index} && {reload}",
            f": >{file}; {reload}; smbcontrol smbd close-share {shlex.quote(self._name)}",
        )

    def _render_config(self) -> str:
        spec = self._spec
        lines = [f"[{self._name}]", f"path = {spec.path}", f"read only = {'yes' if spec.read_only else 'no'}"]
        lines += [f"hosts allow = {' '.join(spec.clients)}", *spec.options, ""]
        return "\n".join(lines)

    def _write_config(self) -> None:
        try:
            self._file.parent.mkdir(parents=True, exist_ok=True)
            replace_file(self._file, self._render_config().encode(), PUBLIC_MODE)
            self._write_include_file()
        except OSError as e:
            raise TemporaryError(f"{self._file}: {e.strerror}") from None

    def _remove_config(self) -> None:
        self._file.unlink(missing_ok=True)
        self._write_include_file()

    def _write_include_file(self) -> None:
        with lock_directory(self._file.parent):  # The shares of several groups start and stop at the same time.
            files = sorted(self._file.parent.glob("*.conf"))
            replace_file(self._index_file, "".join(f"include = {file}\n" for file in files).encode(), PUBLIC_MODE)


class ShareDriver(Driver):
    """The driver of a Share resource."""

    def __init__(self, context: DriverContext, exporter: ShareExporter) -> None:
        super().__init__(context)
        self._exporter = exporter
        self._previous: ShareExporter | None = None

    def fence_targets(self) -> tuple[FenceTarget, ...]:
        return ()

    async def adopt(self) -> bool:
        try:
            return not await self._exporter.check()
        except HasysError:
            return False

    def can_take_over(self, previous: Driver) -> bool:
        return isinstance(previous, ShareDriver)

    def take_over(self, previous: Driver) -> None:
        super().take_over(previous)
        assert isinstance(previous, ShareDriver)
        self._previous = previous._exporter

    async def run(self) -> None:
        await self.context.wait_for_permit()
        try:
            if self._previous is not None:
                await self._exporter.withdraw_obsolete(self._previous)
            await self._exporter.open()
        except HasysError as e:
            self.set_state(State.FAILED, str(e))
            return
        self.set_state(State.RUNNING)
        while True:
            await anyio.sleep(CHECK_SECONDS)
            try:
                if error := await self._exporter.check():
                    await self._exporter.open()  # Someone ran exportfs -au or restarted the server.
            except HasysError as e:
                error = str(e)
            self.set_state(State.RUNNING, error)

    async def stop(self, *, force: bool) -> None:
        try:
            await self._exporter.close(force=force)
        except HasysError as e:
            if not force:
                raise TemporaryError(str(e)) from None


def create_share_driver(context: DriverContext, resource: pb.Share) -> ShareDriver:
    """Return the driver for a Share."""
    spec, meta = resource.spec, resource.metadata
    if spec.protocol == pb.ShareSpec.SMB:
        return ShareDriver(context, SmbExporter(spec, context.instance.group, meta.name))
    return ShareDriver(context, NfsExporter(spec, meta.uid))


def _requirements(resource: pb.Share) -> Requirements:
    is_smb = resource.spec.protocol == pb.ShareSpec.SMB
    return Requirements(helpers=(Invocation(("smbd" if is_smb else "exportfs",)),))


SHARE = Implementation(
    kind=KIND,
    create_driver=lambda resource, context, factory: create_share_driver(context, resource),
    requirements=_requirements,
)
