"""What a replicated volume is made of, and the files that say so to DRBD and systemd. Pure.

The resource file of DRBD carries the whole plan in a comment: whoever reads it knows what was made, and a command that
was interrupted goes on with the same numbers.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Collection, Iterable
from dataclasses import asdict, dataclass

from hasys.model.errors import Refused

FIRST_PORT, LAST_PORT = 7788, 7988
"""TCP ports for replication; DRBD's own manual begins there too."""
MINOR_LIMIT = 200
FIRST_LOOP_NUMBER = 1000
"""Of the loop devices below volumes in files: far above those that are given out by themselves."""
DEVICE_WAIT_SECONDS = 30
"""Seconds at boot for a disk that comes late: logical volumes are activated beside everything else."""
DEFAULT_RECONNECT_SECONDS = 10
"""Seconds between two attempts to find a lost copy, if nobody says more."""
FILE_SYSTEMS = ("ext4", "xfs")
_PLAN_PREFIX = "# plan: "


@dataclass(frozen=True, slots=True)
class ReplicaPlan:
    """One copy."""

    node: str
    """As the cluster calls it."""
    host: str
    """As it calls itself (``uname -n``): DRBD goes by that."""
    address: str
    disk: str
    """The device below DRBD."""
    image: str = ""
    """The file behind that device, if it is a loop device."""


@dataclass(frozen=True, slots=True)
class VolumePlan:
    name: str
    """Of the volume, of its ReplicatedVolume and of its resource in DRBD."""
    minor: int
    port: int
    fs: str
    reconnect: int
    """Seconds between two attempts to find the other node. DRBD goes on for ever."""
    drbd: int
    """8 or 9: the file is written in its words."""
    size: int
    """Bytes of each image; 0: the copies lie on devices."""
    sides: tuple[ReplicaPlan, ...]

    @property
    def device(self) -> str:
        return f"/dev/drbd{self.minor}"

    def replica_on(self, node: str) -> ReplicaPlan:
        return next(replica for replica in self.sides if replica.node == node)

    def to_json(self) -> str:
        return json.dumps(asdict(self), separators=(",", ":"))


def from_json(text: str) -> VolumePlan:
    """Raises :class:`Refused` for what no plan of ours looks like."""
    try:
        fields = json.loads(text)
        return VolumePlan(**{**fields, "sides": tuple(ReplicaPlan(**replica) for replica in fields["sides"])})
    except (ValueError, TypeError, KeyError):
        raise Refused("the plan in the resource file of DRBD cannot be read: somebody changed it") from None


def from_resource_file(text: str) -> VolumePlan | None:
    """The plan that a resource file carries; None: hasys did not write it. Raises :class:`Refused`."""
    line = next((line for line in text.splitlines() if line.startswith(_PLAN_PREFIX)), "")
    return from_json(line.removeprefix(_PLAN_PREFIX)) if line else None


def loop_device(minor: int) -> str:
    return f"/dev/loop{FIRST_LOOP_NUMBER + minor}"


def allocate_numbers(minors: Collection[int], ports: Collection[int]) -> tuple[int, int]:
    """A minor number and a port that neither node uses. Raises :class:`Refused`."""
    minor = next((n for n in range(MINOR_LIMIT) if n not in minors), None)
    port = next((n for n in range(FIRST_PORT, LAST_PORT) if n not in ports), None)
    if minor is None or port is None:
        raise Refused(
            f"no number is free for another volume ({MINOR_LIMIT} devices, ports {FIRST_PORT} to {LAST_PORT})"
        )
    return minor, port


def find_conflicts(requested: VolumePlan, existing: VolumePlan) -> Iterable[str]:
    """In what the volume that was begun is another one than the one that is asked for now."""
    if existing.fs != requested.fs:
        yield f"its file system is {existing.fs}"
    if sorted(replica.node for replica in existing.sides) != sorted(replica.node for replica in requested.sides):
        yield f"its nodes are {' and '.join(replica.node for replica in existing.sides)}"
        return
    for replica in requested.sides:
        current = existing.replica_on(replica.node)
        if (current.image or current.disk) != (replica.image or replica.disk):
            yield f"on {replica.node} it is on {current.image or current.disk}"


def render_resource_file(plan: VolumePlan) -> str:
    """For ``/etc/drbd.d``: drbd.conf(5). Nothing in it lets DRBD promote, or throw changes away, by itself.

    ``c-min-rate``: by default a copy that follows gets 250 KiB/s while programs write, and would need days.
    ``ping-int``, ``ping-timeout`` (3 s and 1 s; by default 10 s and half a one): so long do writes wait when the other
    node is lost, and a takeover too.
    """
    is_drbd9 = plan.drbd >= 9
    options = "  options {\n    auto-promote no;\n  }\n" if is_drbd9 else ""
    host_sections = "".join(
        _render_host_section(plan, replica, f"    node-id {number};\n" if is_drbd9 else "")
        for number, replica in enumerate(plan.sides)
    )
    return f"""\
# Made by 'hasys volume create'; 'hasys volume remove {plan.name}' removes it.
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
  }}
  disk {{
    on-io-error detach;
    c-min-rate 10M;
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
    """The service that brings the volume up at boot, Secondary. Before remote-fs.target: at a shutdown the node's own
    unit, which comes after that target, has handed its groups over when this one ends."""
    wait_script = shlex.quote(f"until test -b {shlex.quote(replica.disk)}; do sleep 0.2; done")
    prepare_device = f"ExecStart=-timeout {DEVICE_WAIT_SECONDS} /bin/sh -c {wait_script}\n"
    if replica.image:
        attach = f"losetup {replica.disk} >/dev/null 2>&1 || exec losetup {replica.disk} {shlex.quote(replica.image)}"
        prepare_device = f"ExecStart=/bin/sh -c {shlex.quote(attach)}\n"
    detach = f"ExecStop=-losetup -d {replica.disk}\n" if replica.image else ""
    return f"""\
# Made by 'hasys volume create'.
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
    """``12.3GiB``."""
    for unit in ("B", "KiB", "MiB", "GiB"):
        if count < 1000:
            return f"{count:.3g}{unit}"
        count /= 1024
    return f"{count:.3g}TiB"
