"""Import ``hasys_variable_opt.sh`` of HA_SYS V5.

The file holds settings as shell variables. HA_SYS configures virtual addresses and programs elsewhere.
"""

import re
import shlex
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from hasys.api.schema import string_formats
from hasys.features.migration.importing import shell_variables
from hasys.features.migration.importing.hasys_v5.fixed_scripts import FixedScript, Role
from hasys.features.migration.importing.result import ImportResult, parse_nodes, to_dns_label
from hasys.features.migration.importing.shell_variables import Assignment
from hasys.model.coded_messages import msg
from hasys.model.detection import Detection
from hasys.model.timing import PROFILES, InvalidTiming, format_seconds

_SECONDS_PATTERN = re.compile(r"\d{1,5}(\.\d{1,3})?")
_DISABLED_VALUES = ("", "0", "n", "no", "off", "none", "false", "disable", "disabled")
_INTERVAL_NAME = re.compile(r"HB_(?>\w*?(INTERVAL|TIME|PERIOD|CYCLE))\w*")
_MISS_COUNT_NAME = re.compile(r"HB_(?>\w*?(COUNT|CNT|RETRY|MISS|FAIL|LIMIT))\w*")
_SECRET_NAME = re.compile(r"PASS|PWD|SECRET|TOKEN|_PW\b", re.IGNORECASE)
_MEMBER_VARIABLES = ("HB_GRPN", "HB_SYSN", "HB_TCPG", "HB_TCPH", "HB_TCPG1", "HB_TCPH1")
"""The variables for the group, this server, and the public and heartbeat addresses of both servers."""
_VARIABLE_PREFIXES = ("HA_", "HB_", "HM_", "DSYNC_", "SHARED_DISK_", "FAILOVER_", "FCONDITION_")
FAST_PROFILE_MAX_SECONDS, DEFAULT_PROFILE_MAX_SECONDS = 0.8, 3.0
"""The longest failure detection times of HA_SYS for which the profiles ``fast`` and ``default`` are the closest."""
GATE_MONITOR_NAME, DEFAULT_GATE_INTERVAL = "failover-condition", "5s"
UNMOUNT_TIMEOUT_VARIABLE = "SHARED_DISK_MANAGEMENT_WAIT_TIME"
MIN_INTERVAL_SECONDS = 0.2
"""The shortest interval that a monitor can have."""
_MAX_LOG_MEBIBYTES = 100
_PORT_HINT = msg("import_v5.port_hint", "hasys uses its own ports, 7411 to 7413; see 'hasys doctor'")
_UNNEEDED_BY_PREFIX = {
    "HB_SCK": _PORT_HINT,
    "HM_SCK": _PORT_HINT,
    "HB_WEB_SMSP_": msg("import_v5.sms_hint", "the web manager sends SMS itself; add a contact there"),
    "HB_WEB_": msg(
        "import_v5.manager_hint", "no manager address is needed: 'hasys status' and 'hasys events' can query any node"
    ),
    "HB_LOG_MANAGEMENT": msg("import_v5.events_kept", "hasys always keeps events and logs"),
}
"""Why hasys needs no such setting, by prefix of the variable name."""
_HINTS_BY_PREFIX = {
    "HB_LOG_SIZE": msg(
        "import_v5.log_size_range", "expected a number of megabytes from 1 to {maximum}", maximum=_MAX_LOG_MEBIBYTES
    ),
    "HA_APP_": msg(
        "import_v5.script_required", "applies to a script that was not converted; import the directory that has it"
    ),
    "DSYNC_RECONNECT_": msg(
        "import_v5.reconnect_hint",
        "DRBD itself reconnects after an outage, without a limit; if it has given up (StandAlone), run "
        "'hasys data volume connect NAME'",
    ),
}
"""What to do about settings that are not translated, by prefix of the variable name."""


@dataclass(frozen=True, slots=True)
class ImportOptions:
    """The command line options that supply information missing from the file."""

    group: str
    nodes: Sequence[str]
    cluster: str = ""
    device: str = ""
    mount_point: str = ""


def translate(text: str, options: ImportOptions, scripts: Sequence[FixedScript] = ()) -> ImportResult:
    """Translate the settings into manifests. Unrecognized input never raises; it is reported as not translated."""
    result, by_role = ImportResult(), {script.role: script for script in scripts}
    for script in (script for script in scripts if not script.has_work):
        result.record_unneeded(script.path, msg("import_v5.empty_script", "runs nothing apart from HA_SYS itself"))
    assignments, unparsed = shell_variables.parse_assignments(text)
    for line in unparsed:
        result.record_untranslated(line, msg("import_v5.not_an_assignment", "not a variable assignment"))
    settings: dict[str, Assignment] = {}
    for setting in assignments:
        earlier = settings.pop(setting.name, None)
        if earlier is not None:  # the last assignment wins, as in a shell
            result.record_untranslated(
                msg(
                    "importer.variable_at_line",
                    "line {line}: {name}={value}",
                    line=earlier.line,
                    name=setting.name,
                    value=_printable_value(earlier),
                ),
                msg("import_v5.overridden", t"overridden on line {setting.line}"),
            )
        if setting.error:
            result.record_untranslated(
                msg("importer.text_at_line", "line {line}: {text}", line=setting.line, text=setting.name), setting.error
            )
        else:
            settings[setting.name] = setting
    gate = _translate_precondition(result, settings, by_role.get(Role.CONDITION))
    policy = {"failover": {"gates": [GATE_MONITOR_NAME]}} if gate else {}
    result.add_object("Group", options.group, {"nodes": parse_nodes(options.nodes), **policy})
    if gate:
        result.add_object("Monitor", GATE_MONITOR_NAME, gate, options.group)
    _translate_disk(result, settings, options)
    _translate_heartbeat(result, settings, options)
    _translate_gateway(result, settings, options)
    if values := _pop_log_size(settings) | _translate_common_scripts(result, settings, by_role):
        for node in parse_nodes(options.nodes):
            result.add_settings(str(node["name"]), values)
    _report_init_command(result, settings, options)
    for name, setting in settings.items():
        reason = _find_by_prefix(_UNNEEDED_BY_PREFIX, name)
        hint = (
            reason
            or _find_by_prefix(_HINTS_BY_PREFIX, name)
            or msg("import_v5.no_equivalent", "no equivalent setting; 'hasys config show' lists the available settings")
        )
        record = result.record_unneeded if reason else result.record_untranslated
        record(
            msg(
                "importer.variable_at_line",
                "line {line}: {name}={value}",
                line=setting.line,
                name=name,
                value=_printable_value(setting),
            ),
            hint,
        )
    return result


def _printable_value(setting: Assignment) -> str:
    return "..." if _SECRET_NAME.search(setting.name) else setting.value


def _find_by_prefix(texts: Mapping[str, str], name: str) -> str:
    return next((text for prefix, text in texts.items() if name.startswith(prefix)), "")


def is_settings_file(text: str) -> bool:
    """Return whether the text assigns at least one variable of HA_SYS."""
    return any(
        assignment.name.startswith(_VARIABLE_PREFIXES) for assignment in shell_variables.parse_assignments(text)[0]
    )


def _translate_disk(result: ImportResult, settings: dict[str, Assignment], options: ImportOptions) -> None:
    timeout = _pop_duration(result, settings, UNMOUNT_TIMEOUT_VARIABLE)
    if options.device and options.mount_point:
        spec: dict[str, object] = {"device": options.device, "mountPoint": options.mount_point}
        if timeout is not None:
            spec["unmountTimeout"] = timeout
        result.add_object("SharedDisk", "shared-disk", spec, options.group)
    elif timeout is not None:
        result.record_untranslated(
            UNMOUNT_TIMEOUT_VARIABLE,
            msg(
                "import_v5.disk_required",
                t"specify the disk with --device and --mount-point, or set spec.unmountTimeout: {timeout} on "
                t"your SharedDisk",
            ),
        )


def _translate_gateway(result: ImportResult, settings: dict[str, Assignment], options: ImportOptions) -> None:
    if (address := _pop_address(result, settings, "HB_GATEWAYIP")) != "ADDRESS":
        result.add_object(
            "Monitor", "gateway", {"ping": {"addresses": [address]}, "on": "All", "action": "Alert"}, options.group
        )
        result.record_behavior_difference(
            msg(
                "import_v5.gateway_monitor",
                "the monitor of HB_GATEWAYIP only alerts, because a group already leaves a node that alone has lost "
                "its default gateway",
            )
        )


def _pop_log_size(settings: dict[str, Assignment]) -> dict[str, str]:
    size = settings.get("HB_LOG_SIZE")
    if size is None or not re.fullmatch(r"[0-9]{1,3}", size.value) or not 1 <= int(size.value) <= _MAX_LOG_MEBIBYTES:
        return {}
    del settings[size.name]
    return {"log.size": f"{int(size.value)}MiB"}


def _translate_common_scripts(
    result: ImportResult, settings: dict[str, Assignment], scripts: Mapping[Role, FixedScript]
) -> dict[str, str]:
    """Return the settings of a node that run the common start and stop scripts."""
    values: dict[str, str] = {}
    if (start := scripts.get(Role.COMMON_START)) and start.has_work:
        # The script was not written to report its result, so its exit status must not keep the groups away.
        values |= {"commonStart.command": shlex.join(start.command), "commonStart.onFailure": "Continue"}
        if wait := _pop_duration(result, settings, "HA_APP_COMSRT_WT"):
            values["commonStart.wait"] = wait
        start.report_product_calls(result)
    if (stop := scripts.get(Role.COMMON_STOP)) and stop.has_work:
        values["commonStop.command"] = shlex.join(stop.command)
        note = msg("import_v5.common_stop_runs", t"unlike HA_SYS, hasys runs {stop.path} whenever the node stops")
        result.record_behavior_difference(note)
        stop.report_product_calls(result)
    return values


def _translate_precondition(
    result: ImportResult, settings: dict[str, Assignment], script: FixedScript | None
) -> dict[str, object]:
    """Return the spec of a monitor whose script gates a failover, or an empty dict if there is none.

    HA_SYS records only whether there is such a script (Y or N). The script has a fixed name that is not in this file.
    """
    condition = settings.pop("FAILOVER_CONDITION_MANAGEMENT", None)
    period = _pop_duration(result, settings, "FCONDITION_WTIME")
    if period is not None and float(period.removesuffix("s")) < MIN_INTERVAL_SECONDS:
        result.record_untranslated(
            f"FCONDITION_WTIME={period}",
            msg(
                "import_v5.interval_too_short",
                "the minimum monitor interval is {seconds:g} s; using {interval}",
                seconds=MIN_INTERVAL_SECONDS,
                interval=DEFAULT_GATE_INTERVAL,
            ),
        )
        period = None
    if condition is None or condition.value.lower() in _DISABLED_VALUES:
        reason = msg("import_v5.condition_disabled", "no failover condition is enabled")
        if period is not None:
            result.record_untranslated("FCONDITION_WTIME", reason)
        if script is not None and script.has_work:
            result.record_untranslated(script.path, reason)
        return {}
    if condition.value.startswith("/"):
        command = condition.value.split()
    elif script is not None:
        if not script.has_work:
            return {}
        command = list(script.command)
    else:
        example = f"script: {{command: [PATH]}}, on: Standby, interval: {period or DEFAULT_GATE_INTERVAL}, failures: 1"
        result.record_untranslated(
            msg(
                "importer.variable_at_line",
                "line {line}: {name}={value}",
                line=condition.line,
                name="FAILOVER_CONDITION_MANAGEMENT",
                value=condition.value,
            ),
            msg(
                "import_v5.condition_script_required",
                t"import the directory that has HA_APP_FCONDITION, or "
                t"define a Monitor for your condition script and list it in spec.failover.preconditions of the group:"
                t" {example}; exit status 0 allows the failover",
            ),
        )
        return {}
    if script is not None and script.has_work:
        script.report_product_calls(result)
    interval = period or DEFAULT_GATE_INTERVAL
    result.record_behavior_difference(
        msg(
            "import_v5.condition_runs_periodically",
            "{command} runs every {interval} on each node that does not run the group, not at failover time; "
            "it must change nothing, and exit with status 0 to allow the group on that node",
            command=shlex.join(command),
            interval=interval,
        )
    )
    return {"script": {"command": command}, "on": "Standby", "interval": interval, "failures": 1}


def _report_init_command(result: ImportResult, settings: dict[str, Assignment], options: ImportOptions) -> None:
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
    local_name = to_dns_label(server.value, "") if server is not None else ""
    first = local_name if local_name in names else names[0]
    second = next((name for name in names if name != first), "PEER")
    cluster = options.cluster or (to_dns_label(group.value, "") if group is not None else "") or "NAME"
    rename_hint = (
        msg("import_v5.server_renamed", " ({server} becomes {node})", server=server.value, node=first)
        if server is not None and server.value != first
        else ""
    )
    result.record_untranslated(
        msg(
            "importer.text_at_line",
            "line {line}: {text}",
            line=", ".join(str(assignment.line) for assignment in assignments),
            text=", ".join(assignment.name for assignment in assignments),
        ),
        msg(
            "import_v5.init_command",
            "these settings define the cluster{hint}: hasys init --cluster {cluster} --node "
            "{first}={first_addresses} --node {second}={second_addresses} --witness w=ADDRESS --save-to {cluster}",
            hint=rename_hint,
            cluster=cluster,
            first=first,
            first_addresses=",".join(own),
            second=second,
            second_addresses=",".join(peer),
        ),
    )


def _pop_address(result: ImportResult, settings: dict[str, Assignment], name: str) -> str:
    setting = settings.pop(name, None)
    if setting is None:
        return "ADDRESS"
    if string_formats.check_ip_address(setting.value):
        result.record_untranslated(
            msg("importer.variable_at_line", t"line {setting.line}: {name}={setting.value}"),
            msg("importer.not_an_ip_address", "not an IP address"),
        )
        return "ADDRESS"
    return setting.value


def _translate_heartbeat(result: ImportResult, settings: dict[str, Assignment], options: ImportOptions) -> None:
    """Translate the heartbeat interval and the number of misses of HA_SYS, and choose the closest profile."""
    interval = _find_unique_numeric_setting(settings, _INTERVAL_NAME)
    misses = _find_unique_numeric_setting(settings, _MISS_COUNT_NAME)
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
    summary = msg(
        "import_v5.detection_time",
        "{interval_name}={interval_value} x {misses_name}={misses_value} is {seconds:g} s: profile {profile}",
        interval_name=interval.name,
        interval_value=interval.value,
        misses_name=misses.name,
        misses_value=misses.value,
        seconds=detection_time,
        profile=profile,
    )
    values: dict[str, object] = {}
    detection = Detection(float(interval.value), int(float(misses.value)))
    with suppress(InvalidTiming):  # The profile alone is then the closest setting.
        detection.derive_timing(PROFILES[profile])
        values = {"interval": format_seconds(detection.interval), "misses": detection.misses}
    if options.cluster:
        result.add_object("Cluster", options.cluster, {"profile": profile, **({"detection": values} if values else {})})
    else:
        result.add_settings(
            "cluster", {"profile": profile, **{f"detection.{key}": item for key, item in values.items()}}
        )
    if not values:
        result.record_behavior_difference(summary)


def _find_unique_numeric_setting(settings: dict[str, Assignment], pattern: re.Pattern[str]) -> Assignment | None:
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
        result.record_untranslated(
            msg("importer.variable_at_line", t"line {setting.line}: {name}={setting.value}"),
            msg("import_v5.invalid_seconds", "expected a number of seconds, at most 3600"),
        )
        return None
    return f"{setting.value}s"
