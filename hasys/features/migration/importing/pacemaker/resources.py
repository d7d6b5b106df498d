"""Translate one primitive into the kind and the spec of a resource."""

import ipaddress
import re
from dataclasses import dataclass, field
from typing import Any

import yaml

from hasys.api.schema.manifest import InvalidManifest, load
from hasys.features.migration.importing.pacemaker.model import Configuration, Operation, Resource, Setting
from hasys.features.migration.importing.pacemaker.reader import no_equivalent
from hasys.features.migration.importing.pacemaker.report import PacemakerImport, Severity, Unsupported
from hasys.features.migration.importing.pacemaker.values import (
    PROMOTED,
    format_seconds,
    parse_boolean,
    parse_role,
    parse_score,
    parse_seconds,
)
from hasys.features.migration.importing.result import Topic, to_dns_label
from hasys.model.coded_messages import concat, msg

DEFAULT_TIMEOUT_SECONDS = 20.0
"""Pacemaker's timeout for every action. It ignores the values in the agent's metadata."""
MAX_RETRIES = 99

_SECRET_NAME = re.compile(
    r"passw|passphrase|secret|token|community|cookie|(^|_)(pass|pwd?|api_?key|access_?key)$", re.I
)
_SECRET_VALUE = re.compile(
    r"(passw\w{0,3}|pwd|secret|token)\s*[=:]|--pass\w*\s|requirepass|://[^/@:\s]*:[^/@\s]*@|^lrm://", re.I
)
_ADDRESS_AGENTS = ("ocf:heartbeat:IPaddr2", "ocf:heartbeat:IPaddr", "ocf:heartbeat:IPv6addr")
_ANNOUNCEMENT_PARAMETERS = ("arp_interval", "arp_count", "arp_count_refresh", "arp_bg", "arp_sender", "arp_mac",
                            "send_arp_opts", "run_arping", "flush_routes", "iflabel", "broadcast", "nodad", "mac",
                            "ARP_INTERVAL_MS", "ARP_REPEAT", "ARP_BACKGROUND", "ARP_NETMASK")  # fmt: skip
"""The parameters of an address that a VirtualIP can do without."""
_OTHER_UNITS = (".socket", ".mount", ".timer", ".target", ".path", ".automount")


@dataclass(eq=False)
class Translation:
    """The resource that stands for a primitive, without its place in a group."""

    kind: str
    spec: dict[str, Any]
    stop_seconds: float = 0
    report: PacemakerImport = field(default_factory=PacemakerImport)
    """The notes and omissions that apply only if the resource is imported."""
    secrets: dict[str, str] = field(default_factory=dict, repr=False)


def is_secret(name: str, value: str) -> bool:
    """Return whether a parameter looks like a password, or has one in its value."""
    return bool(_SECRET_NAME.search(name) or _SECRET_VALUE.search(value))


def is_address(primitive: Resource) -> bool:
    return primitive.agent in _ADDRESS_AGENTS


def parameters_of(primitive: Resource) -> dict[str, Setting]:
    """Return the parameters of a primitive with those of its parents. Raise ``Unsupported`` if they vary."""
    parameters: dict[str, Setting] = {}
    for item in primitive.lineage():
        if item.parameters.conditional_lines:
            raise Unsupported(
                msg(
                    "pacemaker_import.conditional_parameters",
                    "its parameters in line {line} depend on a rule, but they are the same on every node in hasys",
                    line=item.parameters.conditional_lines[0],
                )
            )
        parameters = item.parameters.pairs | parameters
    return parameters


def check_spec(kind: str, spec: dict[str, Any]) -> None:
    """Raise ``Unsupported`` if hasys would refuse an object with this spec."""
    metadata = {"name": "x"} if kind == "Fencing" else {"name": "x", "group": "x"}
    document = {"apiVersion": "hasys/v1", "kind": kind, "metadata": metadata, "spec": spec}
    try:
        load([("", yaml.dump(document, Dumper=getattr(yaml, "CSafeDumper", yaml.SafeDumper)))])
    except InvalidManifest as error:
        raise Unsupported(concat(kind, " ", error.faults[0].field, ": ", error.faults[0].message)) from None


def translate_primitive(
    config: Configuration, primitive: Resource, *, is_promotable: bool, in_farm: bool
) -> Translation:
    """Return the resource for a primitive, or raise ``Unsupported``."""
    translation = _Translator(config, primitive, is_promotable, in_farm).translate()
    check_spec(translation.kind, translation.spec)
    return translation


def merge_volume(drbd: Translation, file_system: Translation) -> Translation | None:
    """Return the ReplicatedVolume for a DRBD resource and the file system on it, or None if that kind does not fit."""
    volume, mount = drbd.spec.get("parameters", {}), dict(file_system.spec.get("parameters", {}))
    spec: dict[str, Any] = {
        "drbdResource": volume.get("drbd_resource", ""),
        "device": mount.pop("device", ""),
        "mountPoint": mount.pop("directory", "").rstrip("/"),
        "fsType": mount.pop("fstype", ""),
    }
    if options := mount.pop("options", ""):
        spec["options"] = options.split(",")
    # By default, the agent checks only the file systems that have no journal.
    check = {"force": "Preen", "no": "Never", "auto": "Preen" if spec["fsType"] == "ext2" else "Never"}
    spec["check"] = check.get(mount.pop("run_fsck", "auto"), "Never")
    others = set(mount) - {"fast_stop"} | set(volume) - {"drbd_resource"}
    if volume.get("drbdconf") == "/etc/drbd.conf":
        others.remove("drbdconf")
    if others or drbd.secrets or file_system.secrets or not spec["fsType"] or "checkLevel" in file_system.spec:
        return None
    try:
        check_spec("ReplicatedVolume", spec)
    except Unsupported:
        return None
    merged = Translation("ReplicatedVolume", spec, file_system.stop_seconds)
    merged.report.omissions = [*drbd.report.omissions, *file_system.report.omissions]
    return merged


class _Translator:
    def __init__(self, config: Configuration, primitive: Resource, is_promotable: bool, in_farm: bool) -> None:
        self._config, self._primitive = config, primitive
        self._is_promotable, self._in_farm = is_promotable, in_farm
        self._report = PacemakerImport()
        self._parameters = parameters_of(primitive)
        self._operations = [item for item in primitive.operations if self._is_enabled(item)]
        self._secrets: dict[str, str] = {}
        self._monitor = self._choose_monitor()

    def translate(self) -> Translation:
        primitive = self._primitive
        if self._is_promotable and primitive.agent_class != "ocf":
            raise Unsupported(msg("pacemaker_import.promotable_not_ocf", "only an OCF agent can be promoted"))
        if is_address(primitive) and not self._is_promotable and (address := self._address()):
            kind, spec = "VirtualIP", address
        elif primitive.agent_class == "ocf":
            kind, spec = "OcfResource", self._ocf()
        elif primitive.agent_class in ("systemd", "service") and not primitive.type.endswith(_OTHER_UNITS):
            kind, spec = "SystemdUnit", self._unit()
        elif primitive.agent_class == "lsb":
            kind, spec = "Application", self._init_script()
        else:
            raise Unsupported(
                msg(
                    "pacemaker_import.unsupported_class",
                    t"hasys cannot run {primitive.agent}; use a systemd service, an OCF agent or an Application",
                )
            )
        if kind != "VirtualIP":
            spec |= self._monitoring()
        if self._operation_value("start", "on-fail") == "ignore":
            spec["onStartFailure"] = "Continue"
        self._report_rest(kind)
        stop_seconds = self._timeout("stop") + (self._timeout("demote") if self._is_promotable else 0)
        return Translation(kind, spec, 0 if kind == "VirtualIP" else stop_seconds, self._report, self._secrets)

    def _note(self, text: str, line: int = 0, topic: Topic | None = None) -> None:
        self._report.record_behavior_difference(text, line or self._primitive.line, topic)

    def _omit(self, line: int, name: str, reason: str, severity: Severity = Severity.SETTING) -> None:
        self._report.omit(line, f"{self._primitive.id} {name}", reason, severity)

    def _parameter(self, *names: str) -> str:
        return next((self._parameters.pop(name).value.strip() for name in names if name in self._parameters), "")

    def _address(self) -> dict[str, Any] | None:
        """Return the spec of a VirtualIP, or None if only the agent can do what the parameters request."""
        known = {"ip", "ipv6addr", "cidr_netmask", "netmask", "nic", "clusterip_hash", *_ANNOUNCEMENT_PARAMETERS}
        special = [
            name
            for name, setting in self._parameters.items()
            if name not in known and setting.value.lower() not in ("", "false", "no", "0")
        ]
        text = next((self._parameters[name].value for name in ("ip", "ipv6addr") if name in self._parameters), "")
        if self._in_farm and "nic" in self._parameters and self._parameters["nic"].value.partition(":")[0] == "lo":
            special.append("nic")
        if re.fullmatch(r"[A-Za-z][\w.-]*", text):
            special.append("ip")
        if special and self._in_farm:
            raise Unsupported(
                msg(
                    "pacemaker_import.cloned_address",
                    "the address of a farm has no equivalent of {name}",
                    name=special[0],
                )
            )
        if special:
            self._note(
                msg(
                    "pacemaker_import.address_by_agent",
                    "the address stays with its OCF agent because of {name}, so a fence does not block it",
                    name=special[0],
                )
            )
            return None
        address, _, embedded = self._parameter("ip", "ipv6addr").partition("/")
        if (nic := self._parameters.get("nic")) and ":" in nic.value:
            reason = msg(
                "pacemaker_import.address_label", "the address is added without the label {label}", label=nic.value
            )
            self._omit(nic.line, "nic", reason)
        interface = self._parameter("nic").partition(":")[0]
        prefix = self._parameter("cidr_netmask", "netmask") or embedded
        host_prefix, usual_prefix = ("128", "64") if ":" in address else ("32", "24")
        if prefix in ("", host_prefix) and (self._in_farm or not interface):
            prefix = usual_prefix
            self._note(
                msg(
                    "pacemaker_import.prefix_assumed",
                    t"hasys needs the network of the address, so /{prefix} is assumed; correct it if necessary",
                ),
                topic=Topic.PREFIX_LENGTH,
            )
        elif not prefix:
            prefix = host_prefix
            self._note(
                msg("pacemaker_import.host_prefix", "the address has no netmask, so it is added as a host address"),
                topic=Topic.PREFIX_LENGTH,
            )
        try:
            normalized = str(ipaddress.ip_interface(f"{address}/{prefix}"))
        except ValueError:
            normalized = f"{address}/{prefix}"  # The check of the spec explains the fault.
        if self._in_farm:
            self._parameter("clusterip_hash")
        return {"address": normalized, **({"interface": interface} if interface else {})}

    def _ocf(self) -> dict[str, Any]:
        parameters: dict[str, str] = {}
        for name, setting in self._parameters.items():
            (self._secrets if is_secret(name, setting.value) else parameters)[name] = setting.value
        for name in [name for name in parameters if not re.fullmatch(r"[A-Za-z_]\w*", name, re.ASCII)]:
            del parameters[name]
            reason = msg("pacemaker_import.unreadable_parameter", "is not a name that an agent can read as a parameter")
            self._omit(self._parameters[name].line, name, reason)
        for name in ("destination", "metric", "table") if self._primitive.type == "IPsrcaddr" else ():
            if parameters.get(name, "") not in ("", "0.0.0.0/0", "main"):
                reason = msg(
                    "pacemaker_import.source_route",
                    "a fence removes the address before the agent stops, and the kernel then deletes such a route",
                )
                self._omit(self._parameters[name].line, name, reason, Severity.CONSTRAINT)
        self._parameters = {}
        if (migration := self._config.meta(self._primitive, "allow-migrate")) and parse_boolean(migration.value, False):
            self._omit(migration.line, "allow-migrate", no_equivalent(), Severity.CONSTRAINT)
        actions = ("start", "stop", "monitor", *(("promote", "demote", "notify") if self._is_promotable else ()))
        spec: dict[str, Any] = {"agent": self._primitive.agent, "instance": self._primitive.id}
        spec |= {"promotable": True} if self._is_promotable else {}
        spec |= {"parameters": parameters} if parameters else {}
        spec["timeouts"] = {action: format_seconds(self._timeout(action)) for action in actions}
        if self._monitor and (level := self._monitor.settings.value("OCF_CHECK_LEVEL")):
            spec["checkLevel"] = int(level) if re.fullmatch(r"[0-9]{1,3}", level) else level
        return spec

    def _unit(self) -> dict[str, Any]:
        if self._primitive.agent_class == "service":
            self._note(
                msg("pacemaker_import.service_class", "a resource of the class service is run as a systemd unit")
            )
        return {
            "unit": self._primitive.type.removesuffix(".service") + ".service",
            "startTimeout": format_seconds(self._timeout("start")),
            "stopTimeout": format_seconds(self._timeout("stop")),
        }

    def _init_script(self) -> dict[str, Any]:
        name = self._primitive.type
        path = name if name.startswith("/") else f"/etc/init.d/{name}"
        self._note(
            msg(
                "pacemaker_import.init_script",
                "hasys runs the init script itself, not through systemd, so that a fence reaches its processes",
            )
        )
        return {
            command: {
                "command": [path, command],
                "timeout": format_seconds(min(3600, self._timeout(action))),
                "env": {"SYSTEMCTL_SKIP_REDIRECT": "1"},
            }
            for command, action in (("start", "start"), ("stop", "stop"), ("status", "monitor"))
        }

    def _is_enabled(self, operation: Operation) -> bool:
        if operation.settings.flag("enabled", True):
            return True
        self._omit(
            operation.line, f"op {operation.name}", msg("pacemaker_import.disabled", "is disabled"), Severity.HARMLESS
        )
        return False

    def _interval(self, operation: Operation) -> float:
        return parse_seconds(operation.settings.value("interval")) or 0

    def _choose_monitor(self) -> Operation | None:
        """Return the recurring monitor of the promoted role, or else the most frequent one."""
        monitors = [item for item in self._operations if item.name == "monitor" and self._interval(item)]

        def rank(item: Operation) -> tuple[bool, float]:
            role = parse_role(item.settings.value("role"))
            return (role != PROMOTED if self._is_promotable else role not in ("", "Started"), self._interval(item))

        return min(monitors, key=rank, default=None)

    def _operation(self, action: str) -> Operation | None:
        if action == "monitor" and self._monitor:
            return self._monitor
        return next((item for item in self._operations if item.name == action), None)

    def _operation_setting(self, action: str, name: str) -> Setting | None:
        operation, default = self._operation(action), self._config.operation_defaults.use(name)
        return (operation.settings.use(name) if operation else None) or default

    def _operation_value(self, action: str, name: str) -> str:
        return setting.value.lower() if (setting := self._operation_setting(action, name)) else ""

    def _timeout(self, action: str) -> float:
        legacy_default = self._config.properties.use("default-action-timeout")
        setting = self._operation_setting(action, "timeout") or legacy_default
        seconds = parse_seconds(setting.value) if setting else None
        if setting and (seconds is None or not 1 <= seconds <= 86400):
            self._omit(setting.line, f"{action} timeout", invalid_value())
        return min(86400, max(1, seconds or DEFAULT_TIMEOUT_SECONDS))

    def _monitoring(self) -> dict[str, Any]:
        """Return the fields that say how often the resource is checked and restarted."""
        spec: dict[str, Any] = {}
        if self._monitor is None:
            self._note(
                msg("pacemaker_import.not_monitored", "Pacemaker does not monitor this resource, but hasys does")
            )
        else:
            interval = self._interval(self._monitor)
            spec["checkInterval"] = format_seconds(min(3600, max(0.1, interval)))
            if not 0.1 <= interval <= 3600:
                self._omit(self._monitor.line, "monitor interval", invalid_value())
        threshold = parse_score(self._config.meta_value(self._primitive, "migration-threshold")) or 0
        if self._operation_value("monitor", "on-fail") in ("fence", "standby"):
            spec["restart"] = {"retries": 0}
        elif 0 < threshold <= MAX_RETRIES + 1:
            spec["restart"] = {"retries": threshold - 1}
        else:
            self._note(
                msg(
                    "pacemaker_import.unlimited_restarts",
                    "the group fails over after 3 consecutive restarts (restart.retries); Pacemaker restarts the "
                    "resource in place until a start fails",
                )
            )
        return spec

    def _report_rest(self, kind: str) -> None:
        """Report the parameters and the settings of operations that the spec does not reflect."""
        for name, setting in self._parameters.items():
            is_harmless = kind != "VirtualIP" or name not in ("iflabel", "broadcast")
            self._omit(setting.line, name, no_equivalent(), Severity.HARMLESS if is_harmless else Severity.SETTING)
        actions = ("start", "stop", "monitor", "promote", "demote", "notify")
        for action in actions[: 6 if self._is_promotable else 3]:
            self._report_on_fail(action)
        if kind == "VirtualIP":
            self._config.meta(self._primitive, "migration-threshold")
            self._note(
                msg(
                    "pacemaker_import.native_address",
                    "hasys restores a lost address at once, so the operations and the migration-threshold of an "
                    "address do not apply",
                )
            )
            return
        for operation in self._operations:
            label = f"op {operation.name}"
            if operation.name == "monitor" and operation is not self._operation("monitor"):
                reason = msg("pacemaker_import.one_monitor", "a resource has only one monitor")
                is_deeper = _check_level(operation) > _check_level(self._monitor)
                self._omit(operation.line, label, reason, Severity.CONSTRAINT if is_deeper else Severity.SETTING)
            elif operation.name not in actions or operation is not self._operation(operation.name):
                self._omit(operation.line, label, no_equivalent(), Severity.HARMLESS)
            else:
                operation.settings.use("interval", "timeout", "role", "on-fail")
                for line in operation.settings.conditional_lines:
                    self._omit(line, label, depends_on_rule())
                for name, setting in operation.settings.unused():
                    is_harmless = name in ("record-pending", "depth") or parse_seconds(setting.value) == 0
                    # Without its delay, a monitor could restart a slow service before it is ready.
                    severity = Severity.CONSTRAINT if name == "start-delay" else Severity.SETTING
                    severity = Severity.HARMLESS if is_harmless else severity
                    self._omit(setting.line, f"{label} {name}", no_equivalent(), severity)

    def _report_on_fail(self, action: str) -> None:
        setting = self._operation_setting(action, "on-fail")
        value = setting.value.lower() if setting else ""
        if setting is None or (action, value) == ("start", "ignore") or (value == "restart" and action != "stop"):
            return
        if action == "stop":
            reason = msg(
                "pacemaker_import.on_stop_failure",
                "after a failed stop, hasys kills the processes of the group when failover.stopTimeout expires",
            )
        elif value in ("fence", "standby"):
            reason = msg(
                "pacemaker_import.on_fail_node",
                "the group fails over, but the node keeps its other groups; see failover.rebootFailedNode",
            )
        else:
            reason = msg(
                "pacemaker_import.on_fail_other",
                "hasys restarts a failed resource and then fails over; see failover.mode and 'hasys maintenance'",
            )
        forbids_failover = action in ("start", "monitor", "promote") and value in ("block", "stop", "ignore")
        severity = Severity.CONSTRAINT if forbids_failover else Severity.SETTING
        self._omit(setting.line, f"{action} on-fail={to_dns_label(value, '?')}", reason, severity)


def _check_level(monitor: Operation | None) -> int:
    setting = monitor.settings.pairs.get("OCF_CHECK_LEVEL") if monitor else None
    return (parse_score(setting.value) if setting else 0) or 0


def invalid_value() -> str:
    return msg(
        "pacemaker_import.invalid_value", "the value is invalid or out of range, so the nearest or default one is used"
    )


def depends_on_rule() -> str:
    return msg("pacemaker_import.depends_on_rule", "these settings depend on a rule, which hasys cannot evaluate")
