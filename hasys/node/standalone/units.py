"""Translate resources into systemd units that need no part of hasys. This module changes nothing."""

import re
import shlex
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from graphlib import TopologicalSorter

from hasys.api.schema.kinds import ref_of, unwrap_resource
from hasys.api.schema.kinds.scheduled_jobs import list_timers
from hasys.api.schema.protobuf_time_conversion import duration, duration_field_seconds
from hasys.api.schema.virtual_ip_interfaces import applies_to_node, interface_on
from hasys.model import scheduled_jobs
from hasys.model.coded_messages import msg
from hasys.model.mount_table import HOLD_DIRECTORY, HOLD_PREFIX, POSTPONEMENT_PREFIX
from hasys.ocf.agents import agent_path
from hasys.ocf.environment import action_environment
from hasys.ocf.secrets import read_secret_file
from hasys.resources.share import NfsExporter, SmbExporter
from hasys.resources.spec_defaults import address_of
from hasys.util import systemd
from hasys.util.installation import lasting_python
from hasys.v1 import objects_pb2 as pb

HEADER = "# Written by 'hasys recover --standalone'. 'hasys recover --standalone --undo' removes this file.\n"
DROP_IN_NAME = "zzz-hasys-standalone.conf"
ENVIRONMENT_NAME = "environment"
RESTART = ("Restart=always", "RestartSec=2s")
JOB_TIMEOUT_SECONDS = 3900.0
"""The longest wait for systemd. The job continues, and the command can be repeated."""
DATABASE_TIMEOUT_SECONDS = 24 * 3600
"""Replaces a database's timeouts. No hasys process watches its progress, and no other server could take over."""
_ONESHOT = ("Type=oneshot", "RemainAfterExit=yes")
_NOTHING = (*_ONESHOT, "ExecStart=/bin/true")
OCF_TIMEOUT_SECONDS = 600.0
_DEVICE_TIMEOUT_SECONDS = 60
_PROBE_SCRIPT = (
    'ip neigh flush to "$1" dev "$2"; echo >"/dev/udp/$1/9"; sleep 1.2; '
    'if ip neigh show to "$1" dev "$2" | grep lladdr; then echo "another machine has $1"; exit 1; fi'
)
"""A datagram to the discard port makes the kernel resolve the address. Many servers have no arping."""
_FRONT_ENDS = ("virtual_ip", "dns_name", "netbios_name", "load_balancer", "pooler")
"""The kinds that provide no data, so that the resources after them can start without them."""
_SERVICES = ("systemd_unit", "application", "database", "postgresql", "pooler")
"""The kinds whose stop or failure leaves the jobs on, as on a single server."""


@dataclass(slots=True)
class UnitSet:
    """The systemd configuration that runs some groups."""

    files: dict[str, str] = field(default_factory=dict)
    """The units and drop-ins, by their paths below the unit directory."""
    units: dict[str, list[str]] = field(default_factory=dict)
    """The units of each group, in start order."""
    omissions: list[str] = field(default_factory=list)
    """A message for each resource that does not run."""
    changes: list[str] = field(default_factory=list)
    """A message for each resource whose settings do not apply as they do in the cluster."""


def unit_name(cluster: str, group: str, resource: str) -> str:
    return f"standalone-{cluster}.{group}.{resource}.service"


def render_group(
    result: UnitSet,
    cluster: str,
    node: str,
    group: pb.Group,
    objects: Sequence[pb.Object],
    render_server: Callable[[pb.Object, dict[str, str]], Sequence[str]],
    is_probe_usable: Callable[[Sequence[str]], bool] = bool,
) -> None:
    """Add the units of a group. Those of the groups that it needs must have been added before.

    ``render_server`` is like :func:`_render`, for the kinds whose units depend on what this machine has installed.
    """
    name = group.metadata.name
    resources = {ref_of(obj).name: (obj, item.spec) for obj in objects if (item := unwrap_resource(obj)) is not None}
    graph = {key: [other for other in spec.after if other in resources] for key, (_, spec) in resources.items()}
    needed = [unit for other in group.spec.needs for unit in result.units.get(other, ())]
    units: dict[str, str] = {}
    for key in TopologicalSorter(graph).static_order():
        obj, label = resources[key][0], f"{name}/{key}"
        if missing := [other for other in graph[key] if other not in units]:
            result.omissions.append(
                msg(
                    "standalone.needs_omitted",
                    "{name} will not run, because it needs {other}",
                    name=label,
                    other=missing[0],
                )
            )
            continue
        variables = {"HASYS_NODE": node, "HASYS_GROUP": name, "HASYS_RESOURCE": key}
        variables["HASYS_EPOCH"] = str(group.status.assignment.epoch + 1)
        service = render_server(obj, variables) or _render(obj, node, variables)
        if not service:
            result.omissions.append(
                msg(
                    "standalone.omitted",
                    "{name} will not run, because this {kind} needs hasys",
                    name=label,
                    kind=ref_of(obj).kind,
                )
            )
            if obj.WhichOneof("kind") not in _FRONT_ENDS:
                continue
        if service and obj.WhichOneof("kind") in ("virtual_ip", "shared_disk"):
            probes = _list_probes(objects if obj.HasField("shared_disk") else [obj], node)
            service = (*(f"ExecStartPre={command_line(*argv)}" for argv in probes if is_probe_usable(argv)), *service)
        if obj.HasField("database"):
            result.changes.append(
                msg(
                    "standalone.timeouts_replaced",
                    "{name} may take {hours} hours to start or stop, because its own timeouts need hasys to watch its "
                    "progress; if it hangs, run 'systemctl kill {unit}'",
                    name=label,
                    hours=DATABASE_TIMEOUT_SECONDS // 3600,
                    unit=unit_name(cluster, name, key),
                )
            )
        unit = units[key] = unit_name(cluster, name, key)
        order = [f"After={other}" for other in needed]
        is_jobs = obj.HasField("scheduled_jobs")
        # Nothing would start the jobs again with a service. They still require its disks and addresses.
        for other in sorted(_find_ancestors(graph, key)) if is_jobs else graph[key]:
            is_optional = is_jobs and resources[other][0].WhichOneof("kind") in _SERVICES
            strength = "Wants" if is_optional or resources[other][1].on_start_failure == pb.Continue else "Requires"
            order += [f"{strength}={units[other]}", f"After={units[other]}"]
        if own_unit := obj.systemd_unit.spec.unit:
            result.files[f"{own_unit}.d/{DROP_IN_NAME}"] = _join("[Unit]", f"PartOf={unit}", *order)
            order = [f"Requires={own_unit}", f"After={own_unit}"]
        if path := obj.replicated_directory.spec.path:
            order.append(f"RequiresMountsFor={quote(path)}")
        # systemd shows the value of Environment= to every user, and variables often hold passwords.
        environment_file = f"{unit}.d/{ENVIRONMENT_NAME}"
        result.files[environment_file] = _join(*(_assignment(*item) for item in sorted(variables.items())))
        result.files[unit] = _join(
            "[Unit]", f"Description={label} in standalone mode", "StartLimitIntervalSec=0",
            "Wants=network-online.target", "After=network-online.target remote-fs.target", *order,
            "[Service]", f"EnvironmentFile={systemd.UNIT_DIR / environment_file}", *(service or _NOTHING),
            "[Install]", "WantedBy=multi-user.target",
        )  # fmt: skip
    result.units[name] = list(units.values())


def _find_ancestors(graph: dict[str, list[str]], key: str) -> set[str]:
    found = set(graph[key])
    for _ in graph:
        found |= {other for name in found for other in graph[name]}
    return found


def _join(*lines: str) -> str:
    return HEADER + "".join(f"{line}\n" for line in lines)


def _assignment(name: str, value: str) -> str:
    escaped = re.sub(r'(["\\`$])', r"\\\1", value)
    return f'{name}="{escaped}"'


def quote(word: str) -> str:
    """Quote one word of a setting, as described in systemd.syntax(7)."""
    escaped = word.replace("\\", "\\\\").replace('"', '\\"').replace("%", "%%")
    return '"' + "".join(f"\\x{ord(c):02x}" if c < " " or c == "\x7f" else c for c in escaped) + '"'


def command_line(*argv: str) -> str:
    """Return the value of an ``Exec`` setting that passes the arguments on unchanged."""
    # Unlike systemd, env obeys the program's own PATH and accepts a relative path.
    return " ".join(("/usr/bin/env", *(quote(word).replace("$", "$$") for word in argv)))


def shell(script: str) -> str:
    return command_line("sh", "-c", script)


def _render(obj: pb.Object, node: str, variables: dict[str, str]) -> Sequence[str]:
    """Return the section ``[Service]`` for a resource, or nothing if it needs hasys. Extend ``variables``."""
    match obj.WhichOneof("kind"):
        case "replicated_directory" | "config_file" | "systemd_unit":
            return _NOTHING
        case "virtual_ip":
            return _render_address(obj.virtual_ip.spec, node)
        case "application" if obj.application.spec.HasField("run"):
            run = obj.application.spec.run
            return (
                *_render_start(run, variables), *RESTART, "KillMode=mixed",
                f"KillSignal={run.stop_signal or 'SIGTERM'}",
                f"TimeoutStopSec={duration_field_seconds(run, 'stop_timeout'):g}",
            )  # fmt: skip
        case "application":
            return _render_scripts(obj.application.spec.start, obj.application.spec.stop, variables)
        case "command":
            return _render_scripts(obj.command.spec.run, obj.command.spec.undo, variables)
        case "database":
            spec = obj.database.spec
            start, stop = (
                pb.Script(
                    command=argv,
                    timeout=duration(DATABASE_TIMEOUT_SECONDS),
                    user=spec.user,
                    working_directory=spec.working_directory,
                    env=spec.env,
                )
                for argv in (spec.start, spec.stop)
            )
            return _render_scripts(start, stop, variables)
        case "delay":
            return *_ONESHOT, f"ExecStart=/bin/sleep {duration_field_seconds(obj.delay.spec, 'duration'):g}"
        case "shared_disk":
            disk, removal = obj.shared_disk, (lasting_python(), "-I", "-m", "hasys.node.volumes.reservations")
            if disk.spec.reservation != pb.SharedDiskSpec.Auto:
                return _render_mount(disk.spec)
            # Another node may have reserved the disk. If hasys is broken, the mount is still tried.
            return _render_mount(
                disk.spec, f"ExecStart=-{command_line(*removal, disk.spec.device, disk.metadata.group)}"
            )
        case "replicated_volume":
            resource, device = obj.replicated_volume.spec.drbd_resource, shlex.quote(obj.replicated_volume.spec.device)
            mark = shlex.quote(f"{HOLD_DIRECTORY}/{POSTPONEMENT_PREFIX}{resource}")
            connect = f"test ! -e {mark} || {{ rm {mark}; drbdadm connect {shlex.quote(resource)}; }}"
            return (  # No agent would end a postponement, or lift a hold that is left, for which DRBD would wait.
                f"ExecStartPre=-{shell(connect)}",
                f"ExecStartPre={shell(f'rm -f {HOLD_DIRECTORY}/{HOLD_PREFIX}$(mountpoint -x {device})')}",
                f"ExecStartPre={command_line('drbdadm', 'primary', resource)}",
                *_render_mount(obj.replicated_volume.spec),
                f"ExecStop={command_line('drbdadm', 'secondary', resource)}",
            )
        case "share":
            share, meta = obj.share.spec, obj.share.metadata
            is_nfs = share.protocol == pb.ShareSpec.NFS
            exporter = NfsExporter(share, meta.uid) if is_nfs else SmbExporter(share, meta.group, meta.name)
            opening, closing = exporter.shell_scripts()
            server = "nfs-server.service" if is_nfs else "smbd.service smb.service"
            return *_ONESHOT, f"ExecStart={shell(opening)}", f"ExecStop=-{shell(closing)}", "[Unit]", f"After={server}"
        case "ocf_resource":
            return _render_ocf(obj.ocf_resource, variables)
        case "scheduled_jobs":
            return _render_jobs(obj.scheduled_jobs)
    return ()


def _render_jobs(jobs: pb.ScheduledJobs) -> Sequence[str]:
    """Open the gate without its process. The stamps are reset as on a node that takes the group over."""
    link, timers = scheduled_jobs.open_link(jobs.metadata.group), list_timers(jobs)
    slice_name = scheduled_jobs.slice_name(jobs.metadata.group)
    start = (
        f'stamp="{scheduled_jobs.STAMP_PREFIX}$0"; rm -f "$stamp"; '
        f'grep -qs ^Persistent "{systemd.UNIT_DIR}/$0.d/{scheduled_jobs.DROP_IN_NAME}" && touch "$stamp"; '
        'systemctl start --no-block "$0"'
    )
    return (
        *_ONESHOT,
        f"ExecStart={command_line('rm', '-f', link)}",
        f"ExecStart={command_line('mkdir', '-p', link.rpartition('/')[0])}",
        f"ExecStart={command_line('ln', '-s', '/', link)}",
        *(f"ExecStart=-{command_line('sh', '-c', start, timer)}" for timer in timers),
        f"ExecStop={command_line('rm', '-f', link)}",
        f"ExecStop=-{command_line(*systemd.command_line('stop', '--no-block', slice_name))}",
    )


def _render_address(spec: pb.VirtualIPSpec, node: str) -> Sequence[str]:
    if not applies_to_node(spec, node):
        return _NOTHING
    if spec.bgp or not (interface := interface_on(spec, node)):
        return ()
    target = (spec.address, "dev", interface)
    flags = ("nodad", "preferred_lft", "0") if ":" in spec.address else ()
    return (
        *_ONESHOT,
        f"ExecStart={command_line('ip', 'address', 'replace', *target, *flags)}",
        f"ExecStop=-{command_line('ip', 'address', 'delete', *target)}",
    )


def _list_probes(objects: Sequence[pb.Object], node: str) -> Iterator[Sequence[str]]:
    """Yield commands that fail if another machine answers for one of the group's addresses.

    The other servers may have started the group while this one was off, as after a power outage.
    """
    for spec in (obj.virtual_ip.spec for obj in objects if obj.HasField("virtual_ip")):
        if applies_to_node(spec, node) and not spec.bgp and (interface := interface_on(spec, node)):
            yield "bash", "-c", _PROBE_SCRIPT, "probe", address_of(spec), interface


def _render_start(program: pb.Run | pb.Script, variables: dict[str, str]) -> Iterator[str]:
    yield f"User={program.user or 'root'}"
    yield f"WorkingDirectory={(program.working_directory or '/').replace('%', '%%')}"
    yield "TasksMax=infinity"
    variables.update(program.env)
    yield f"ExecStart={command_line(*program.command)}"


def _render_scripts(start: pb.Script, stop: pb.Script, variables: dict[str, str]) -> Sequence[str]:
    lines = [
        *_ONESHOT,
        *_render_start(start, variables),
        f"TimeoutStartSec={duration_field_seconds(start, 'timeout'):g}",
    ]
    if stop.command:
        own = sorted(name for name, value in stop.env.items() if start.env.get(name) != value)
        variables.update({f"HASYS_STOP_{name}": stop.env[name] for name in own})
        script = "".join(f'export {name}="$HASYS_STOP_{name}"; ' for name in own) + 'exec "$@"'
        argv = ("-C", stop.working_directory or "/", *(("sh", "-c", script, "sh") if own else ()), *stop.command)
        as_other_user = "+" + command_line("runuser", "-u", stop.user or "root", "--", "env", *argv)
        lines.append(f"ExecStop={command_line(*argv) if stop.user == start.user else as_other_user}")
        lines.append(f"TimeoutStopSec={duration_field_seconds(stop, 'timeout'):g}")
    return lines


def _render_mount(spec: pb.SharedDiskSpec | pb.ReplicatedVolumeSpec, *preparation: str) -> Sequence[str]:
    device, point = shlex.quote(spec.device), shlex.quote(spec.mount_point)
    wait = f"until test -b {device}; do sleep 0.2; done"
    options = ",".join(option for option in spec.options if option != "nofail")  # It would hide a missing disk.
    mount = shlex.join(["mount", "-t", spec.fs_type, "-o", options or "defaults"])
    return (
        *_ONESHOT,
        f"ExecStart={command_line('timeout', str(_DEVICE_TIMEOUT_SECONDS), 'sh', '-c', wait)}",
        *preparation,
        f"ExecStart={shell(f'findmnt -S {device} -M {point} || (mkdir -p {point} && {mount} {device} {point})')}",
        f"ExecStop={command_line('umount', spec.mount_point)}",
    )


def _render_ocf(resource: pb.OcfResource, variables: dict[str, str]) -> Sequence[str]:
    spec = resource.spec
    if spec.promotable:
        return ()
    instance = spec.instance or f"{resource.metadata.group}_{resource.metadata.name}"
    parameters = {**spec.parameters, **(read_secret_file(spec.secret_file) if spec.secret_file else {})}
    environment = action_environment(spec.agent, instance, parameters, timeout=OCF_TIMEOUT_SECONDS)
    start, stop = (
        pb.Script(command=[str(agent_path(spec.agent)), verb], env=environment) for verb in ("start", "stop")
    )
    for script in (start, stop):
        script.timeout.FromSeconds(int(OCF_TIMEOUT_SECONDS))
    return _render_scripts(start, stop, variables)
