"""Build the monitor that proves a guest, by a request to its agent."""

from hasys.features.protect.steps.proof.monitor import INTERVAL_SECONDS
from hasys.model.guests import AGENT_UNIT
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

BOOT_SECONDS = 600
"""The time within which a started guest must answer. Windows checks its disks after a power loss."""
_TIMEOUT_SECONDS = 60
"""libvirt lets a request wait for 30 s while another one, such as the freeze for a backup, occupies the agent."""
_PING = '{"execute": "guest-ping"}'


def build_monitor(group: str, domain: str, *, automatic: bool) -> pb.Monitor:
    """Return the monitor. In a drill, virsh reaches only the libvirt of the sandbox."""
    command = ["virsh", "qemu-agent-command", "--timeout", "10", "--domain", domain, _PING]
    spec = mpb.MonitorSpec(
        script=mpb.ScriptMonitor(command=command), proof=mpb.ProofSettings(reaches=[AGENT_UNIT], automatic=automatic)
    )
    spec.interval.FromSeconds(INTERVAL_SECONDS)
    spec.start_delay.FromSeconds(BOOT_SECONDS)
    spec.timeout.FromSeconds(_TIMEOUT_SECONDS)
    return pb.Monitor(metadata=pb.Metadata(name=f"{group[:57]}-proof", group=group), spec=spec)
