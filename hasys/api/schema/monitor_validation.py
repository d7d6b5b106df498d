"""Validate the combinations of monitor settings that the per-field rules of the schema cannot express."""

from collections.abc import Iterator, Mapping, Sequence
from urllib.parse import urlsplit

from hasys.api.schema.field_rules import Problem, fields_of
from hasys.model.coded_messages import msg
from hasys.model.placement_records import Phase
from hasys.v1 import monitors_pb2 as mpb

_FIRST_SETTING_FIELD = 30
"""Fields from this number on are common settings. The lower numbers select what the monitor checks."""
MONITOR_TYPES = {
    field.name: field.json_name
    for field in fields_of(mpb.MonitorSpec.DESCRIPTOR)
    if field.descriptor.number < _FIRST_SETTING_FIELD
}  # fmt: skip
"""The types of monitor, as a mapping from the protobuf field name to the name in manifests."""
LOOPBACK_ADDRESS = "127.0.0.1"
"""The default host of a TCP monitor."""
MAX_PATTERN_CHARS = 1_000
"""The maximum length of a process name or command line pattern."""


def monitor_type(spec: mpb.MonitorSpec) -> str:
    """Return the monitor's type as written in manifests, or "" if none is set."""
    return next((spelling for name, spelling in MONITOR_TYPES.items() if spec.HasField(name)), "")  # type: ignore[arg-type]


def covers_node(spec: mpb.MonitorSpec, node: str) -> bool:
    """Return whether the monitor applies to the node. If not, nothing on that node may wait for its result."""
    return not spec.nodes or node in spec.nodes


def monitored_nodes(spec: mpb.MonitorSpec, nodes: Sequence[str], active: str) -> list[str]:
    """Return the nodes on which the monitor runs while ``active`` has the group. If no node has it, return all."""
    covered = [node for node in nodes if covers_node(spec, node)]
    if spec.on == mpb.MonitorSpec.All or active not in nodes:
        return covered
    return [node for node in covered if (node == active) == (spec.on == mpb.MonitorSpec.Active)]


def check(spec: mpb.MonitorSpec) -> Iterator[Problem]:
    """Yield the cross-field problems of a spec whose individual fields are valid."""
    yield from _check_action(spec)
    kind = monitor_type(spec)
    if spec.HasField("proof"):
        yield from _check_proof(spec, kind)
    if spec.at_virtual_ip:
        yield from _check_at_virtual_ip(spec, kind)
    path = f"spec.{kind}"
    match kind:
        case "process":
            yield from _check_has_target(
                path, msg("validation.process_targets", "names or patterns"), spec.process.names, spec.process.patterns
            )
            yield from _check_pattern_lengths(f"{path}.names", spec.process.names)
            yield from _check_pattern_lengths(f"{path}.patterns", spec.process.patterns)
        case "processCount":
            yield from _check_bounds(path, spec.process_count)
        case "network":
            yield from _check_has_target(
                path,
                msg("validation.network_targets", "interfaces or addresses"),
                spec.network.interfaces,
                spec.network.addresses,
            )
        case "ping":
            if not spec.ping.addresses and not spec.ping.gateway:
                yield path, msg("validation.ping_without_target", "has no target: set addresses, or gateway: true")
        case "traffic":
            yield from _check_bounds(path, spec.traffic)
        case "tcp":
            if spec.tcp.send and not spec.tcp.expect:
                yield (
                    f"{path}.send",
                    msg("validation.send_needs_expect", "requires an expected response: set expect too"),
                )
        case "http":
            yield from _check_http(spec.http)
        case "script":
            script = spec.script
            if script.HasField("minimum") and script.HasField("maximum") and script.minimum > script.maximum:
                yield (
                    f"{path}.minimum",
                    msg(
                        "validation.minimum_above_maximum",
                        t"{script.minimum} is greater than the maximum, {script.maximum}",
                    ),
                )
        case "mount":
            if spec.mount.unmounted and spec.mount.read_only_allowed:
                yield (
                    f"{path}.unmounted",
                    msg(
                        "validation.unmounted_read_only",
                        "cannot be combined with readOnlyAllowed: remove one of the two",
                    ),
                )
        case "volume":
            if spec.volume.device and (spec.volume.HasField("used_limit") or spec.volume.write):
                yield (
                    f"{path}.device",
                    msg("validation.device_without_path", "a device has no files: usedLimit and write require path"),
                )
        case "group":
            known = [phase.value for phase in Phase]
            for index, phase in enumerate(spec.group.phases):
                if phase not in known:
                    yield (
                        f"{path}.phases[{index}]",
                        msg(
                            "field.unknown_value",
                            "{value} is unknown: use one of {names}",
                            value=repr(phase[:40]),
                            names=", ".join(known),
                        ),
                    )


def check_references(spec: mpb.MonitorSpec, resources: Mapping[str, str]) -> Iterator[Problem]:
    """Yield a problem for each reference to a resource that the group lacks. ``resources`` maps names to kinds."""
    restarted = spec.restart.resource
    if restarted and restarted not in resources:
        yield "spec.restart.resource", _unknown_resource_message(restarted, sorted(resources))
    addresses = sorted(name for name, kind in resources.items() if kind == "VirtualIP")
    for index, name in enumerate(spec.virtual_ip.resources):
        if name not in addresses:
            yield f"spec.virtualIP.resources[{index}]", _unknown_resource_message(name, addresses)
    volumes = sorted(name for name, kind in resources.items() if kind == "ReplicatedVolume")
    if spec.HasField("replication") and spec.replication.volume not in volumes:
        yield "spec.replication.volume", _unknown_resource_message(spec.replication.volume, volumes)


def _unknown_resource_message(name: str, known: Sequence[str]) -> str:
    return msg(
        "validation.monitor_resource_unknown",
        "the group has no {name!r} (available: {names})",
        name=name,
        names=", ".join(known) or msg("validation.none", "none"),
    )


def _check_action(spec: mpb.MonitorSpec) -> Iterator[Problem]:
    restarts = spec.action == mpb.MonitorSpec.Restart or mpb.ServiceMonitor.Restart in (
        spec.service.not_started, spec.service.crashed, spec.service.hung, spec.service.restarting,
    )  # fmt: skip
    if restarts and not spec.HasField("restart"):
        yield (
            "spec.restart",
            msg("validation.restart_missing", "is missing: action Restart requires a resource or a command"),
        )
    if spec.HasField("restart") and not restarts:
        yield "spec.restart", msg("validation.restart_unused", "is never used: set action: Restart, or remove it")
    where = mpb.MonitorSpec.Where.Name(spec.on)
    if where != "Active" and restarts:
        yield (
            "spec.on",
            msg(
                "validation.restart_not_on_active",
                t"a restart is possible only on the Active: remove on: {where}, or choose another action",
            ),
        )
    if where != "Active" and (spec.HasField("virtual_ip") or spec.at_virtual_ip):
        yield (
            "spec.on",
            msg("validation.virtual_ip_not_on_active", t"a virtual IP exists only on the Active: remove on: {where}"),
        )
    if spec.tracking and where != "All":
        yield "spec.on", msg("validation.tracking_needs_all", "must be All, because tracking checks every node")
    elif where == "Active" and spec.action == mpb.MonitorSpec.Prefer:
        yield (
            "spec.on",
            msg("validation.prefer_needs_all", "is missing: action Prefer compares the nodes, so set on: All"),
        )
    if where == "Standby" and spec.action == mpb.MonitorSpec.Stop:
        yield (
            "spec.action",
            msg("validation.stop_on_standby", "the group does not run on a Standby, so there is nothing to stop"),
        )


def _check_proof(spec: mpb.MonitorSpec, kind: str) -> Iterator[Problem]:
    if spec.nodes:
        yield "spec.nodes", msg("validation.proof_nodes", "a proof applies to every node: remove this field")
    if kind not in ("tcp", "http", "script", "process", "service"):
        yield (
            "spec.proof",
            msg("validation.proof_type", "applies only to tcp, http, script, process and service monitors"),
        )
    if (spec.action, spec.on) != (mpb.MonitorSpec.Alert, mpb.MonitorSpec.Active):
        yield (
            "spec.proof",
            msg(
                "validation.proof_action",
                "requires action: Alert and on: Active; use a second monitor for other settings",
            ),
        )


def _check_at_virtual_ip(spec: mpb.MonitorSpec, kind: str) -> Iterator[Problem]:
    if kind not in ("tcp", "http", "script"):
        yield "spec.atVirtualIP", msg("validation.at_virtual_ip_type", "applies only to tcp, http and script monitors")
    if spec.tcp.host not in ("", LOOPBACK_ADDRESS):
        yield (
            "spec.tcp.host",
            msg("validation.at_virtual_ip_host", "cannot be combined with atVirtualIP: remove one of the two"),
        )


def _check_has_target(path: str, names: str, *lists: Sequence[str]) -> Iterator[Problem]:
    if not any(lists):
        yield path, msg("validation.monitor_without_target", t"has nothing to check: set {names}")


def _check_pattern_lengths(path: str, texts: Sequence[str]) -> Iterator[Problem]:
    for index, text in enumerate(texts):
        if not text or len(text) > MAX_PATTERN_CHARS:
            yield (
                f"{path}[{index}]",
                msg("validation.pattern_length", "must have 1 to {maximum} characters", maximum=MAX_PATTERN_CHARS),
            )


def _check_bounds(path: str, monitor: mpb.ProcessCountMonitor | mpb.TrafficMonitor) -> Iterator[Problem]:
    if not monitor.HasField("minimum") and not monitor.HasField("maximum"):
        yield path, msg("validation.no_limit", "has no limit: set minimum, maximum or both")
    elif monitor.HasField("minimum") and monitor.HasField("maximum") and monitor.minimum > monitor.maximum:
        yield (
            f"{path}.minimum",
            msg(
                "validation.minimum_above_maximum", t"{monitor.minimum} is greater than the maximum, {monitor.maximum}"
            ),
        )


def _check_http(monitor: mpb.HttpMonitor) -> Iterator[Problem]:
    path = "spec.http.url"
    try:
        url = urlsplit(monitor.url)
        port = url.port
    except ValueError as e:
        yield path, msg("validation.invalid_url", "is not a valid URL: {output}", output=e)
        return
    if url.scheme not in ("http", "https") or not url.hostname:
        yield path, msg("validation.not_http_url", "is not an HTTP or HTTPS URL such as http://127.0.0.1:8080/health")
    elif port == 0 or any(ord(char) <= 32 or ord(char) == 127 for char in monitor.url):
        yield path, msg("validation.url_characters", "contains port 0, white space or control characters")
    elif url.username or url.password:
        yield (
            path,
            msg("validation.url_password", "must not contain a password: anyone who can view the group could read it"),
        )
    for index, status in enumerate(monitor.statuses):
        if not 100 <= status <= 599:
            yield (
                f"spec.http.statuses[{index}]",
                msg("validation.invalid_http_status", t"{status} is not an HTTP status code: use 100 to 599"),
            )
