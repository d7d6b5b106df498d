"""Query and change DRBD on this machine. State is always read from the kernel, and changed only by its tools."""

from collections.abc import Awaitable, Callable

from hasys.linux import drbd
from hasys.linux.disks.device import WriteHold, number_of
from hasys.linux.drbd import DrbdPaths
from hasys.model import drbd_fencing
from hasys.model.coded_messages import msg
from hasys.model.drbd_settings import BOOT_SERVICE
from hasys.model.drbd_status import Volume
from hasys.model.errors import HasysError
from hasys.util import systemd
from hasys.util.async_commands import CommandRunner
from hasys.util.commands import CommandHung

STATUS_TIMEOUT_SECONDS = 10.0
"""The timeout for a status query."""
DEMOTE_TIMEOUT_SECONDS = 30.0
"""The timeout for demoting a volume when no driver is involved."""


class DrbdAdmin:
    """The DRBD operations that drivers and the orphan cleanup need."""

    def __init__(self, paths: DrbdPaths | None = None) -> None:
        self._paths = paths or DrbdPaths()
        self._runner = CommandRunner()

    async def status(self, resource: str, device: str) -> Volume:
        """Return the current state of the volume.

        Raise ``VolumeDown`` if no part of the volume can be Primary, and ``HasysError`` for any other failure.
        """
        return await drbd.read_volume(resource, device, self._run, self._paths)

    def hold(self, device: str) -> WriteHold:
        return WriteHold(number_of(device))

    def is_victim(self, resource: str) -> bool:
        """Return whether ``hasys data volume resolve`` has begun to back up and discard the local replica."""
        return drbd.victim_mark(resource).exists()

    def is_revert_resolved(self, resource: str) -> bool:
        return drbd.resolved_revert_mark(resource).exists()

    def forget_resolved_revert(self, resource: str) -> None:
        drbd.resolved_revert_mark(resource).unlink(missing_ok=True)

    def is_revert_accepted(self, resource: str) -> bool:
        return drbd.accepted_revert_mark(resource).exists()

    def forget_accepted_revert(self, resource: str) -> None:
        drbd.accepted_revert_mark(resource).unlink(missing_ok=True)

    def list_uncompared_resources(self, instance: str) -> list[str]:
        return drbd.list_uncompared_resources(instance)

    def is_boot_service_enabled(self) -> bool:
        return (systemd.UNIT_DIR / "multi-user.target.wants" / BOOT_SERVICE).exists()

    def is_postponed(self, resource: str) -> bool:
        return drbd.postponement_mark(resource).exists()

    async def postpone_connection(self, resource: str) -> None:
        """Stop waiting for the peer. The status keeps showing a wait, because this is no split brain."""
        drbd.set_mark(drbd.postponement_mark(resource))
        await self._drbdadm("disconnect", resource, STATUS_TIMEOUT_SECONDS)

    async def end_postponement(self, resource: str) -> None:
        """Wait for the peer again. If that fails, the status shows DRBD's own state."""
        await self._drbdadm("connect", resource, STATUS_TIMEOUT_SECONDS)
        drbd.postponement_mark(resource).unlink(missing_ok=True)

    async def disconnect(self, resource: str) -> None:
        """Disconnect until an operator connects the volume. Raise ``HasysError`` on failure."""
        drbd.postponement_mark(resource).unlink(missing_ok=True)
        if error := await self._drbdadm("disconnect", resource, STATUS_TIMEOUT_SECONDS):
            raise HasysError(error)

    async def list_required_settings(self, resource: str, device: str) -> list[str]:
        return await drbd.list_required_settings(resource, device, self._run, self._paths)

    async def waits_for_hold(self, resource: str, device: str) -> bool | None:
        """Return whether the volume has the ``fence-peer`` handler of hasys, or None if that is unknown."""
        return await drbd.waits_for_hold(resource, device, self._run, self._paths)

    async def set_fencing_policy(self, resource: str, section: str) -> None:
        """Set the policy in the kernel. Unlike ``adjust``, this never connects or attaches.

        The ``drbdadm`` of DRBD 8.4 does not pass on the options from the resource file.
        """
        option = f"--fencing={drbd_fencing.POLICY}"
        if error := await self._drbdadm(f"{section}-options", resource, STATUS_TIMEOUT_SECONDS, option):
            raise HasysError(error)

    async def resume_after_lost_peer(self, resource: str, device: str) -> None:
        """Resume I/O if only a lost peer keeps it suspended. Raise ``HasysError`` if a tool cannot be run.

        This bypasses ``drbdadm``, whose failure to read the configuration may be the reason why no handler returned.
        """
        drbdsetup = self._paths.program_path("drbdsetup")
        _, status = await self._run((drbdsetup, "status", resource))
        if drbd_fencing.is_suspended_only_by_fencing(status):  # The command would also end any other suspension.
            await self._run((drbdsetup, "resume-io", str(self._paths.minor(device))))

    async def set_role(self, role: str, resource: str, timeout: float) -> str:
        """Make the resource ``primary`` or ``secondary`` within ``timeout`` seconds. Return an error message or "".

        The change is never forced, because only an operator may decide to lose data. Raise ``HasysError`` if
        ``drbdadm`` cannot be run or times out.
        """
        return await self._drbdadm(role, resource, timeout)

    async def _drbdadm(self, command: str, resource: str, timeout: float, *options: str) -> str:
        code, output = await self._run((self._paths.program_path("drbdadm"), command, *options, resource), timeout)
        if code == 0:
            return ""
        lines = [line.strip() for line in output.splitlines()]
        error = next(
            (line for line in reversed(lines) if line and not line.startswith("Command '")),
            msg("replicated_volume.no_error_output", "no error message"),
        )
        return msg(
            "replicated_volume.drbdadm_failed",
            "drbdadm {command} {resource}: {output} (exit status {status})",
            command=command,
            resource=resource,
            output=error[:200],
            status=code,
        )

    async def demote_stray(
        self, resource: str, device: str, kill_holders: Callable[[], Awaitable[object]] | None = None
    ) -> str:
        """Demote a volume that must not be Primary here, unless it is in use.

        Return a description of what was found.

        If the first attempt fails, ``kill_holders`` is called to end the processes that use the volume.
        """
        self.hold(device).lift()  # An agent that is gone may have left it.
        try:
            if not (await self.status(resource, device)).is_primary:
                return ""
            error = await self.set_role("secondary", resource, DEMOTE_TIMEOUT_SECONDS)
            if error and kill_holders is not None:
                await kill_holders()
                error = await self.set_role("secondary", resource, DEMOTE_TIMEOUT_SECONDS)
        except HasysError:  # The volume is down, or its state is unknown.
            return ""
        return msg("replicated_volume.stray_primary", t"{resource} was Primary") + (
            ("; " + msg("replicated_volume.demote_failed", t"cannot demote it: {error}")) if error else ""
        )

    async def _run(self, argv: tuple[str, ...], timeout: float = STATUS_TIMEOUT_SECONDS) -> tuple[int | None, str]:
        """Run a DRBD tool. Raise ``HasysError`` on a timeout; a process that hangs in the kernel is abandoned."""
        try:
            code, output = await self._runner.run(argv, timeout)
        except CommandHung as e:
            raise HasysError(
                msg("replicated_volume.command_hung", "an earlier DRBD command is hanging ({error})", error=e)
            ) from None
        except OSError as e:
            raise HasysError(
                msg(
                    "replicated_volume.tool_missing",
                    "cannot run {program}: {error}; install drbd-utils on this node",
                    program=argv[0],
                    error=e.strerror,
                )
            ) from None
        if code is None:
            raise HasysError(
                msg(
                    "replicated_volume.command_timeout",
                    "{program} timed out after {seconds:g} s",
                    program=argv[0],
                    seconds=timeout,
                )
            )
        return code, output
