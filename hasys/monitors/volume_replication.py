"""Check a replicated (DRBD) volume: its local disk, its connections, and how much of its data is in sync.

The amount in sync is not updated for a disconnected peer, so the check uses the last value known to this node.
"""

from hasys.linux import drbd
from hasys.linux.drbd import DrbdPaths
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.drbd_status import UP_TO_DATE, StatusParseError, Volume
from hasys.monitors.agent_state_for_checks import AgentState
from hasys.monitors.base import Check, CheckResult
from hasys.monitors.command_runner import MonitorCommandRunner
from hasys.v1 import monitors_pb2 as mpb

SYNCING_DISK_STATE = "Inconsistent"
"""The DRBD state of a disk that is being resynchronized."""


class ReplicationCheck(Check):
    """Compares the DRBD status of one of the group's replicated volumes with the limits in the spec."""

    def __init__(
        self,
        spec: mpb.ReplicationMonitor,
        runner: MonitorCommandRunner,
        agent: AgentState,
        group: str,
        paths: DrbdPaths | None = None,
    ) -> None:
        self._spec = spec
        self._runner = runner
        self._agent = agent
        self._group = group
        self._paths = paths or DrbdPaths()

    async def run(self) -> CheckResult:
        name_and_device = self._agent.replicated_volumes(self._group).get(self._spec.volume)
        if name_and_device is None:
            return CheckResult(msg("check.volume_missing", t"the group has no replicated volume {self._spec.volume}"))
        try:
            volume = await drbd.read_volume(*name_and_device, self._run_command, self._paths)
        except StatusParseError as e:
            return CheckResult(str(e), inconclusive=True)
        detail = msg(
            "check.volume_progress",
            "{percent:.2f} % in sync, {kib} KiB out of sync; {states}",
            percent=volume.percent_in_sync,
            kib=volume.out_of_sync_kib,
            states=_describe_drbd_states(volume),
        )
        return CheckResult(join_texts("; ", self._find_errors(volume)), detail, volume.percent_in_sync, "%")

    def _find_errors(self, volume: Volume) -> list[str]:
        """Return the volume's problems as messages that stay the same while the problem lasts."""
        allows_partial_sync = self._spec.HasField("in_sync")
        accepted_states = (UP_TO_DATE, SYNCING_DISK_STATE) if allows_partial_sync else (UP_TO_DATE,)
        errors = (
            []
            if volume.disk in accepted_states
            else [msg("check.volume_local_disk", t"the local disk is {volume.disk}")]
        )
        for peer in volume.replicas:
            if not peer.is_connected and not self._spec.disconnected_allowed:
                errors.append(
                    msg(
                        "check.volume_disconnected",
                        "not connected to {peer} ({connection})",
                        peer=peer,
                        connection=peer.state,
                    )
                )
            elif peer.is_connected and peer.disk not in accepted_states:
                errors.append(msg("check.volume_peer_disk", t"the disk of {peer} is {peer.disk}"))
        if allows_partial_sync and volume.percent_in_sync < self._spec.in_sync:
            errors.append(
                msg("check.volume_below_in_sync", "less than {percent} % in sync", percent=self._spec.in_sync)
            )
        if self._spec.HasField("out_of_sync") and volume.out_of_sync_kib * 1024 > self._spec.out_of_sync:
            errors.append(
                msg("check.volume_out_of_sync", "more than {bytes} bytes out of sync", bytes=self._spec.out_of_sync)
            )
        return errors

    async def _run_command(self, argv: tuple[str, ...]) -> tuple[int | None, str]:
        result = await self._runner.run(argv)
        return result.exit_code, result.output


def _describe_drbd_states(volume: Volume) -> str:
    peers = ", ".join(f"{peer}: {peer.state}, {peer.role}, {peer.disk}" for peer in volume.peers)
    return msg(
        "check.volume_local_state", "this node: {drbd_role}, {disk}", drbd_role=volume.role, disk=volume.disk
    ) + (concat("; ", peers) if peers else "")
