"""Import ``hasys_variable_opt.sh`` of HA_SYS V5.

The file holds settings as shell variables. HA_SYS configures virtual addresses and programs elsewhere.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

from hasys.api.schema import string_formats
from hasys.importing import shell_variables
from hasys.importing.result import ImportResult, parse_nodes, to_label
from hasys.importing.shell_variables import Assignment

_SECONDS_PATTERN = re.compile(r"\d{1,5}(\.\d{1,3})?")
_DISABLED_VALUES = ("", "0", "n", "no", "off", "none", "false", "disable", "disabled")
_INTERVAL_NAME = re.compile(r"HB_\w*(INTERVAL|TIME|PERIOD|CYCLE)\w*")
_MISS_COUNT_NAME = re.compile(r"HB_\w*(COUNT|CNT|RETRY|MISS|FAIL|LIMIT)\w*")
_MEMBER_VARIABLES = ("HB_GRPN", "HB_SYSN", "HB_TCPG", "HB_TCPH", "HB_TCPG1", "HB_TCPH1")
"""The variables for the group, this server, and the public and heartbeat addresses of both servers."""
_VARIABLE_PREFIXES = ("HA_", "HB_", "HM_", "DSYNC_", "SHARED_DISK_", "FAILOVER_", "FCONDITION_")
FAST_PROFILE_MAX_SECONDS, DEFAULT_PROFILE_MAX_SECONDS = 0.8, 3.0
"""The longest failure detection times of HA_SYS for which the profiles ``fast`` and ``default`` are the closest."""
GATE_MONITOR_NAME, DEFAULT_GATE_INTERVAL = "failover-condition", "5s"
MIN_INTERVAL_SECONDS = 0.2
"""The shortest interval that a monitor can have."""
_HINTS_BY_PREFIX = {
    "HB_GATEWAYIP": "default gateways are watched by themselves, another one by a Monitor 'ping'",
    "HB_SCK": "hasys has ports of its own: 7411 to 7413, see 'hasys doctor'",
    "HM_SCK": "hasys has ports of its own: 7411 to 7413, see 'hasys doctor'",
    "HB_WEB_": "no manager has to be reached: 'hasys status' and 'hasys events' ask any node",
    "HB_LOG_": "node.yaml has it: log: {size: 10MiB, keep: 3}; events are always kept",
    "HA_APP_COMSRT": "node.yaml has it: commonStart: {command: [...], wait: 60s}",
    "HA_APP_COMSHT": "node.yaml has it: commonStop: {command: [...]}",
    "HA_APP_FCONDITION": "name the script in a Monitor, and that one in spec.failover.gates of the group",
    "DSYNC_": "DRBD's own setting: keep it in drbd.conf, a ReplicatedVolume is what uses it",
}
"""The hasys equivalent of settings that are not translated, by prefix of the variable name."""


@dataclass(frozen=True, slots=True)
class ImportOptions:
    """The command line options that supply information missing from the file."""

    group: str
    nodes: Sequence[str]
    cluster: str = ""
    device: str = ""
    mount_point: str = ""


def translate(text: str, options: ImportOptions) -> ImportResult:
    """Translate the settings into manifests. Unrecognized input never raises; it is reported as not translated."""
    result = ImportResult()
    assignments, unparsed = shell_variables.parse_assignments(text)
    for line in unparsed:
        result.skip(line, "no assignment")
    settings: dict[str, Assignment] = {}
    for setting in assignments:
        earlier = settings.pop(setting.name, None)
        if earlier is not None:  # the last assignment wins, as in a shell
            result.skip(f"line {earlier.line}: {setting.name}={earlier.value}", f"line {setting.line} sets it again")
        if setting.error:
            result.skip(f"line {setting.line}: {setting.name}", setting.error)
        else:
            settings[setting.name] = setting
    gate = _translate_condition(result, settings)
    policy = {"failover": {"gates": [GATE_MONITOR_NAME]}} if gate else {}
    result.add("Group", options.group, {"nodes": parse_nodes(options.nodes), **policy})
    if gate:
        result.add("Monitor", GATE_MONITOR_NAME, gate, options.group)
    _translate_disk(result, settings, options)
    _translate_heartbeat(result, settings, options)
    _report_members(result, settings, options)
    for name, setting in settings.items():
        hint = next(
            (hint for prefix, hint in _HINTS_BY_PREFIX.items() if name.startswith(prefix)),
            "there is no setting like it: 'hasys get -o yaml' shows what there is",
        )
        result.skip(f"line {setting.line}: {name}={setting.value}", hint)
    return result


def is_settings_file(text: str) -> bool:
    """Return whether the text assigns at least one variable of HA_SYS."""
    return any(
        assignment.name.startswith(_VARIABLE_PREFIXES) for assignment in shell_variables.parse_assignments(text)[0]
    )


def _translate_disk(result: ImportResult, settings: dict[str, Assignment], options: ImportOptions) -> None:
    timeout = _pop_duration(result, settings, "SHARED_DISK_MANAGEMENT_WAIT_TIME")
    if options.device and options.mount_point:
        spec: dict[str, object] = {"device": options.device, "mountPoint": options.mount_point}
        if timeout is not None:
            spec["unmountTimeout"] = timeout
        result.add("SharedDisk", "shared-disk", spec, options.group)
    elif timeout is not None:
        result.skip(
            "SHARED_DISK_MANAGEMENT_WAIT_TIME",
            f"name the disk: --device and --mount-point; or set spec.unmountTimeout: {timeout} of your SharedDisk",
        )


def _translate_condition(result: ImportResult, settings: dict[str, Assignment]) -> dict[str, object]:
    """Return the spec of a monitor whose script gates a failover, or an empty dict if there is none.

    HA_SYS records only whether there is such a script (Y or N). The script has a fixed name that is not in this file.
    """
    condition = settings.pop("FAILOVER_CONDITION_MANAGEMENT", None)
    period = _pop_duration(result, settings, "FCONDITION_WTIME")
    if period is not None and float(period.removesuffix("s")) < MIN_INTERVAL_SECONDS:
        result.skip(
            f"FCONDITION_WTIME={period}",
            f"a monitor looks every {MIN_INTERVAL_SECONDS:g} s at most; {DEFAULT_GATE_INTERVAL} counts",
        )
        period = None
    if condition is None or condition.value.lower() in _DISABLED_VALUES:
        if period is not None:
            result.skip("FCONDITION_WTIME", "no failover condition is switched on")
        return {}
    if not condition.value.startswith("/"):
        result.skip(
            f"line {condition.line}: FAILOVER_CONDITION_MANAGEMENT={condition.value}",
            "name your condition script in a Monitor, and that one in spec.failover.gates of the group:"
            f" script: {{command: [PATH]}}, on: Standby, interval: {period or DEFAULT_GATE_INTERVAL}, failures: 1;"
            " its exit status tells, 0 for yes",
        )
        return {}
    interval = period or DEFAULT_GATE_INTERVAL
    result.note(
        f"{condition.value}: asked every {interval} on each node that does not run the group, not at the failover; "
        "it must"
        " tell there, with exit status 0, that the group may come"
    )
    return {"script": {"command": condition.value.split()}, "on": "Standby", "interval": interval, "failures": 1}


def _report_members(result: ImportResult, settings: dict[str, Assignment], options: ImportOptions) -> None:
    """Report the names and addresses of the two servers as a ``hasys init`` command."""
    assignments = sorted(
        (settings[name] for name in _MEMBER_VARIABLES if name in settings), key=lambda assignment: assignment.line
    )
    if not assignments:
        return
    own, peer = (
        [_pop_address(result, settings, f"HB_TCP{network}{suffix}") for network in "GH"] for suffix in ("", "1")
    )
    if own[0] == own[1] != "ADDRESS" and peer[0] == peer[1]:  # there is no separate heartbeat network
        own, peer = own[:1], peer[:1]
    group, server = (settings.pop(name, None) for name in ("HB_GRPN", "HB_SYSN"))
    names = [node.partition("=")[0] for node in options.nodes]
    local_name = to_label(server.value, "") if server is not None else ""
    first = local_name if local_name in names else names[0]
    second = next((name for name in names if name != first), "PEER")
    cluster = options.cluster or (to_label(group.value, "") if group is not None else "") or "NAME"
    rename_hint = f" ({server.value} is {first} here)" if server is not None and server.value != first else ""
    result.skip(
        f"line {', '.join(str(assignment.line) for assignment in assignments)}: "
        f"{', '.join(assignment.name for assignment in assignments)}",
        f"they make the cluster{rename_hint}: hasys init --cluster {cluster} --node {first}={','.join(own)}"
        f" --node {second}={','.join(peer)} --witness w=ADDRESS --out {cluster}",
    )


def _pop_address(result: ImportResult, settings: dict[str, Assignment], name: str) -> str:
    setting = settings.pop(name, None)
    if setting is None:
        return "ADDRESS"
    if string_formats.check_ip_address(setting.value):
        result.skip(f"line {setting.line}: {name}={setting.value}", "is no IP address")
        return "ADDRESS"
    return setting.value


def _translate_heartbeat(result: ImportResult, settings: dict[str, Assignment], options: ImportOptions) -> None:
    """Choose the profile that is closest to the failure detection time of HA_SYS: interval times missed heartbeats."""
    interval = _find_unique_number(settings, _INTERVAL_NAME)
    misses = _find_unique_number(settings, _MISS_COUNT_NAME)
    if interval is None or misses is None or interval is misses:  # HB_FAIL_TIME matches both patterns
        return  # the caller reports the remaining HB_ settings
    detection_time = float(interval.value) * float(misses.value)
    profile = (
        "fast"
        if detection_time <= FAST_PROFILE_MAX_SECONDS
        else "default"
        if detection_time <= DEFAULT_PROFILE_MAX_SECONDS
        else "wan"
    )
    del settings[interval.name], settings[misses.name]
    summary = (
        f"{interval.name}={interval.value} x {misses.name}={misses.value} is {detection_time:g} s: profile {profile}"
    )
    if options.cluster:
        result.add("Cluster", options.cluster, {"profile": profile})
    else:
        result.skip(summary, "name the cluster to change its profile: --cluster")


def _find_unique_number(settings: dict[str, Assignment], pattern: re.Pattern[str]) -> Assignment | None:
    """Return the only numeric setting whose name matches, if it is positive. Return None for none or several."""
    matches = [
        setting
        for name, setting in settings.items()
        if pattern.fullmatch(name) and _SECONDS_PATTERN.fullmatch(setting.value)
    ]
    return matches[0] if len(matches) == 1 and float(matches[0].value) > 0 else None


def _pop_duration(result: ImportResult, settings: dict[str, Assignment], name: str) -> str | None:
    """Remove a setting in seconds from ``settings`` and return it as a duration, or None if it is absent or invalid."""
    setting = settings.pop(name, None)
    if setting is None:
        return None
    if not _SECONDS_PATTERN.fullmatch(setting.value) or float(setting.value) > 3600:
        result.skip(f"line {setting.line}: {name}={setting.value}", "expected seconds, at most 3600")
        return None
    return f"{setting.value}s"
