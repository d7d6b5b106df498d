"""The plan of a replicated volume, and the DRBD and systemd files that are generated from it. No I/O.

The DRBD resource file contains the whole plan in a comment. The file thus records what was created, and an interrupted
command can resume with the same minor number and port.
"""

import json
import shlex
from collections.abc import Collection, Iterable
from dataclasses import asdict, dataclass
from pathlib import Path

from hasys.model.coded_messages import msg
from hasys.model.drbd_fencing import POLICY_LINE, handler_line
from hasys.model.errors import Refused

FIRST_PORT, LAST_PORT = 7788, 7988
"""The range of TCP ports for replication. DRBD's manual starts at the same port."""
MINOR_LIMIT = 200
FIRST_LOOP_NUMBER = 1000
"""The first loop device number for file-backed volumes, far above those that are assigned automatically."""
DEVICE_WAIT_SECONDS = 30
"""How long to wait at boot for the backing device. Logical volumes are activated in parallel with other units."""
DEFAULT_RECONNECT_SECONDS = 10
"""The default interval between attempts to reconnect to a lost peer."""
FILE_SYSTEMS = ("ext4", "xfs")
CONFIG_DIR = Path("/etc/drbd.d")
IMAGE_DIR = Path("/var/lib/hasys/volumes")
"""The directory that holds the image files of file-backed volumes."""
DEFAULT_BACKUP_DIR = "/var/lib/hasys/set-aside"
"""The directory for the image of a replica that is discarded."""
SPLIT_BRAIN = "split brain"
_PLAN_PREFIX = "# plan: "


@dataclass(frozen=True, slots=True)
class ReplicaPlan:
    """The location of one replica. The field names are part of the stored JSON."""

    node: str
    """The name of the node in the cluster."""
    host: str
    """The node's host name (``uname -n``), by which DRBD identifies it."""
    address: str
    disk: str
    """The backing device below DRBD."""
    image: str = ""
    """The image file behind ``disk``, if that is a loop device."""


@dataclass(frozen=True, slots=True)
class VolumePlan:
    """Everything needed to set up a replicated volume on its two nodes. The field names are part of the stored JSON."""

    name: str
    """The name of the volume, of its ``ReplicatedVolume`` object, and of its DRBD resource."""
    minor: int
    port: int
    fs: str
    reconnect: int
    """The seconds between attempts to reconnect to the peer. DRBD never stops trying."""
    drbd: int
    """The major version of DRBD (8 or 9), which determines the syntax of the resource file."""
    size: int
    """The size of each image file in bytes, or 0 if the replicas are on devices."""
    sides: tuple[ReplicaPlan, ...]

    @property
    def device(self) -> str:
        return f"/dev/drbd{self.minor}"

    def replica_on(self, node: str) -> ReplicaPlan:
        return next(replica for replica in self.sides if replica.node == node)

    def to_json(self) -> str:
        return json.dumps(asdict(self), separators=(",", ":"))


def from_json(text: str) -> VolumePlan:
    """Parse the setup plan of a DRBD volume. Raises :class:`Refused` if hasys did not write ``text`` as a plan."""
    try:
        fields = json.loads(text)
        return VolumePlan(**{**fields, "sides": tuple(ReplicaPlan(**replica) for replica in fields["sides"])})
    except ValueError, TypeError, KeyError:
        raise Refused(
            msg(
                "volume_plan.unreadable",
                "cannot read the plan in the DRBD resource file: it was modified outside hasys",
            )
        ) from None


def from_resource_file(text: str) -> VolumePlan | None:
    """Return the plan in the text of a resource file, or None if hasys did not write it. Raises :class:`Refused`."""
    line = next((line for line in text.splitlines() if line.startswith(_PLAN_PREFIX)), "")
    return from_json(line.removeprefix(_PLAN_PREFIX)) if line else None


def loop_device(minor: int) -> str:
    return f"/dev/loop{FIRST_LOOP_NUMBER + minor}"


def allocate_minor_and_port(minors: Collection[int], ports: Collection[int]) -> tuple[int, int]:
    """Return a minor number and a port that are not among those in use. Raises :class:`Refused`."""
    minor = next((n for n in range(MINOR_LIMIT) if n not in minors), None)
    port = next((n for n in range(FIRST_PORT, LAST_PORT) if n not in ports), None)
    if minor is None or port is None:
        raise Refused(
            msg(
                "volume_plan.no_free_number",
                "no minor number or port is free for another volume ({minor_limit} devices, ports {first_port} "
                "to {last_port})",
                minor_limit=MINOR_LIMIT,
                first_port=FIRST_PORT,
                last_port=LAST_PORT,
            )
        )
    return minor, port


def find_plan_mismatches(requested: VolumePlan, existing: VolumePlan) -> Iterable[str]:
    """Yield the ways in which a partly created volume differs from the one that is requested now."""
    if existing.fs != requested.fs:
        yield msg("volume_plan.other_file_system", t"its file system is {existing.fs}")
    if sorted(replica.node for replica in existing.sides) != sorted(replica.node for replica in requested.sides):
        yield msg(
            "volume_plan.other_nodes",
            "its nodes are {names}",
            names=", ".join(replica.node for replica in existing.sides),
        )
        return
    for replica in requested.sides:
        current = existing.replica_on(replica.node)
        if (current.image or current.disk) != (replica.image or replica.disk):
            yield msg(
                "volume_plan.other_disk",
                "its disk on {node} is {path}",
                node=replica.node,
                path=current.image or current.disk,
            )


def render_resource_file(plan: VolumePlan) -> str:
    """Return the resource file for ``/etc/drbd.d``; see drbd.conf(5).

    The configuration never lets DRBD promote a replica or discard changes by itself.

    ``c-min-rate`` is raised because by default a resync gets 250 KiB/s while applications write, and would take days.

    ``ping-int`` and ``ping-timeout`` are 3 s and 1 s instead of the default 10 s and 0.5 s. They determine how long
    writes and a takeover wait when the peer is lost.

    :mod:`hasys.model.drbd_fencing` explains ``fencing`` and its handler.
    """
    is_drbd9 = plan.drbd >= 9
    options = "  options {\n    auto-promote no;\n  }\n" if is_drbd9 else ""
    net_fencing, disk_fencing = (f"    {POLICY_LINE}\n", "") if is_drbd9 else ("", f"    {POLICY_LINE}\n")
    host_sections = "".join(
        _render_host_section(plan, replica, f"    node-id {number};\n" if is_drbd9 else "")
        for number, replica in enumerate(plan.sides)
    )
    return f"""\
# Made by 'hasys data volume create'; 'hasys data volume remove {plan.name}' removes it.
{_PLAN_PREFIX}{plan.to_json()}
resource {plan.name} {{
{options}  net {{
    protocol C;
    allow-two-primaries no;
    after-sb-0pri disconnect;
    after-sb-1pri disconnect;
    after-sb-2pri disconnect;
    rr-conflict disconnect;
    connect-int {plan.reconnect};
    ping-int 3;
    ping-timeout 10;
    verify-alg crc32c;
{net_fencing}  }}
  disk {{
    on-io-error detach;
    c-min-rate 10M;
{disk_fencing}  }}
  handlers {{
    {handler_line(plan.minor)}
  }}
  startup {{
    wfc-timeout 5;
    degr-wfc-timeout 5;
    outdated-wfc-timeout 5;
  }}
{host_sections}}}
"""


def _render_host_section(plan: VolumePlan, replica: ReplicaPlan, node_id_line: str) -> str:
    is_ipv6 = ":" in replica.address
    address = f"ipv6 [{replica.address}]" if is_ipv6 else f"ipv4 {replica.address}"
    return f"""\
  on {replica.host} {{
{node_id_line}    device {plan.device};
    disk "{replica.disk}";
    meta-disk internal;
    address {address}:{plan.port};
  }}
"""


def render_unit(plan: VolumePlan, replica: ReplicaPlan) -> str:
    """Return the systemd unit that brings the volume up as a Secondary at boot.

    The unit is ordered before remote-fs.target and the node's hasys unit after it. At shutdown, hasys has therefore
    handed over its groups before this unit stops.
    """
    wait_script = shlex.quote(f"until test -b {shlex.quote(replica.disk)}; do sleep 0.2; done")
    prepare_device = f"ExecStart=-timeout {DEVICE_WAIT_SECONDS} /bin/sh -c {wait_script}\n"
    if replica.image:
        attach = f"losetup {replica.disk} >/dev/null 2>&1 || exec losetup {replica.disk} {shlex.quote(replica.image)}"
        prepare_device = f"ExecStart=/bin/sh -c {shlex.quote(attach)}\n"
    detach = f"ExecStop=-losetup -d {replica.disk}\n" if replica.image else ""
    return f"""\
# Made by 'hasys data volume create'.
[Unit]
Description=Replicated volume {plan.name} (DRBD)
Wants=network-online.target
After=network-online.target local-fs.target
Before=remote-fs.target drbd.service

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=-modprobe drbd
{prepare_device}ExecStart=drbdadm adjust {plan.name}
ExecStop=-drbdadm down {plan.name}
{detach}
[Install]
WantedBy=multi-user.target
"""


def unit_name(name: str) -> str:
    return f"drbd-volume-{name}.service"


def format_size(count: float) -> str:
    """Format a number of bytes, for example as ``12.3GiB``."""
    for unit in ("B", "KiB", "MiB", "GiB"):
        if count < 1000:
            return f"{count:.3g}{unit}"
        count /= 1024
    return f"{count:.3g}TiB"
