"""The keys of node.yaml that ``hasys config`` shows and changes, and their form as text."""

import shlex
from collections.abc import Mapping
from copy import deepcopy
from typing import Any

from hasys.config import HEALTH_PORT, Member, NodeConfig
from hasys.config.node_yaml_parser import read_yaml
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.setting_changes import Setting, unknown_key
from hasys.model.telemetry_config import PROMETHEUS_PORT
from hasys.util.files import read_text
from hasys.util.systemd import REBOOT_COMMAND

DEFAULTS: Mapping[str, str] = {
    "autoRestart": "true",
    "commonStart.command": "", "commonStart.timeout": "5m", "commonStart.wait": "0s", "commonStart.onFailure": "Stop",
    "commonStop.command": "", "commonStop.timeout": "5m",
    "reboot": "false", "reboot.command": "", "reboot.timeout": "60s",
    "watchdog.mode": "off", "watchdog.device": "/dev/watchdog", "watchdog.timeout": "", "watchdog.driver": "",
    "lastResort": "restart",
    "log.format": "text", "log.size": "1MiB", "log.keep": "1",
    "health": "false", "health.address": "", "health.port": str(HEALTH_PORT),
    "telemetry.prometheus": "false", "telemetry.prometheus.address": "",
    "telemetry.prometheus.port": str(PROMETHEUS_PORT),
    "telemetry.otlp.endpoint": "", "telemetry.otlp.interval": "15s", "telemetry.otlp.metrics": "true",
    "telemetry.otlp.traces": "true",
}  # fmt: skip
_SWITCHES: Mapping[str, Mapping[str, Any]] = {
    "reboot": {"command": [*REBOOT_COMMAND]}, "health": {}, "telemetry.prometheus": {},
}  # fmt: skip
"""The sections whose presence enables a feature, with the content that ``true`` gives them."""
_MAIN_KEYS = {
    "commonStart": "commonStart.command", "commonStop": "commonStop.command", "reboot": "reboot.command",
    "watchdog": "watchdog.mode", "telemetry.otlp": "telemetry.otlp.endpoint",
}  # fmt: skip
"""The key without which a section has no meaning."""
_SECTIONS = {*_MAIN_KEYS, "log", "telemetry"}
_BOOLEANS = {"true": True, "on": True, "yes": True, "false": False, "off": False, "no": False}
_OTHER_COMMANDS = {
    **dict.fromkeys(("policy", "router", "arbiter"), "hasys cluster policy set --help"),
    **dict.fromkeys(("node", "dataDir", "runDir", "nodeSecret"), "hasys node replace --help"),
    **dict.fromkeys(
        ("members", "address", "addresses", "apiPort", "raftPort", "leasePort", "role", "site"), "hasys help servers"
    ),
    **dict.fromkeys(("cluster", "clusterId", "leaseSecret"), "hasys init --help"),
    "tls": "hasys cluster cert renew --help",
    "etcd": "hasys help etcd",
}


def section_of(key: str) -> str:
    return key.partition(".")[0].partition("[")[0]


def applies_to_witness(key: str) -> bool:
    return section_of(key) in ("autoRestart", "log", "telemetry")


def check_key(target: str, key: str, other_keys: tuple[str, ...] = ()) -> None:
    """Raise ``Refused`` unless the key can be changed. The error may suggest one of ``other_keys``."""
    if command := _OTHER_COMMANDS.get(section_of(key)):
        raise Refused(
            msg(
                "node_settings.fixed",
                "{key} cannot be changed with this command; see '{command}'",
                key=key[:64],
                command=command,
            )
        )
    if key not in DEFAULTS and key not in _SECTIONS:
        raise unknown_key(target, key, [*DEFAULTS, *other_keys])


def list_settings(raw: Mapping[str, Any], *, is_witness: bool) -> list[Setting]:
    """Return the settings in the content of a valid node.yaml."""
    settings, fields = [], _with_long_watchdog(raw)
    for key, default in DEFAULTS.items():
        *parents, name = key.split(".")
        section = fields
        for parent in parents:
            section = section.get(parent) or {}
        value = section.get(name)
        if key in _SWITCHES:
            value = (name in section and bool(value or not _SWITCHES[key])) or None
        if not is_witness or applies_to_witness(key):
            settings.append(Setting(key, default if value is None else _format(value), value is None))
    return settings


def advise_same_settings(config: NodeConfig, new: Member) -> str:
    """Return how to give a new member the settings of this one, or "" if they are the defaults.

    They are not copied, because a missing program or watchdog would keep the new machine from becoming ready.
    """
    settings = list_settings(read_yaml(read_text(config.path)), is_witness=not new.runs_groups)
    words = [f"{s.key}={s.value}" for s in settings if s.value != DEFAULTS[s.key] and not s.key.endswith(".address")]
    if not words:
        return ""
    return msg(
        "node_settings.not_inherited",
        "to give {node} the settings of {other} after it has joined, run: {command}",
        node=new.name,
        other=config.name,
        command=shlex.join(["hasys", "config", "set", new.name, *words]),
    )


def with_values(raw: Mapping[str, Any], values: Mapping[str, str | None]) -> dict[str, Any]:
    """Return the content of node.yaml after a change. None or "" removes a key. The result still needs validation."""
    result = _with_long_watchdog(raw) if "watchdog" in map(section_of, values) else deepcopy(dict(raw))
    for given, text in values.items():
        check_key(str(raw.get("node")), given)
        key = given if given in DEFAULTS else _MAIN_KEYS.get(given, given)
        value = _parse(key, text) if text else None
        path = key.split(".")
        if value is None or (key in _SWITCHES and not value):
            _remove(result, path[:-1] if key in _MAIN_KEYS.values() else path)
            continue
        section = result
        for parent in path[:-1]:
            section[parent] = section.get(parent) or {}
            section = section[parent]
        section[path[-1]] = {**_SWITCHES[key], **(section.get(path[-1]) or {})} if key in _SWITCHES else value
    for name, main_key in _MAIN_KEYS.items():
        if isinstance(result.get(name), dict) and main_key.partition(".")[2] not in result[name]:
            raise Refused(
                msg("node_settings.main_key_missing", "{key} is not set; set it in the same command", key=main_key)
            )
    return {name: value for name, value in result.items() if value != {} or name in _SWITCHES}


def _remove(section: dict[str, Any], path: list[str]) -> None:
    for parent in path[:-1]:
        section = section.get(parent) or {}
    section.pop(path[-1], None)


def _with_long_watchdog(raw: Mapping[str, Any]) -> dict[str, Any]:
    result = deepcopy(dict(raw))
    if (value := result.get("watchdog")) is not None:
        section = value if isinstance(value, dict) else {"mode": value}
        result["watchdog"] = section | {"mode": section.get("mode") or "off"}  # An unquoted off is a boolean.
    return result


def _parse(key: str, text: str) -> Any:
    if key not in DEFAULTS:
        names = ", ".join(name for name in DEFAULTS if name.startswith(key))
        raise Refused(concat(key, ": ", msg("node_config.use_one_of", t"use one of {names}")))
    if DEFAULTS[key] in ("true", "false"):
        if text.lower() not in _BOOLEANS:
            reason = msg("node_config.invalid_boolean", "invalid value {value!r}; use true or false", value=text)
            raise Refused(concat(key, ": ", reason))
        return _BOOLEANS[text.lower()]
    if key.endswith(".command"):
        try:
            return shlex.split(text)
        except ValueError as error:
            raise Refused(f"{key}: {error}") from None
    return int(text) if DEFAULTS[key].isdecimal() and text.isdecimal() and len(text) < 10 else text


def _format(value: Any) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    return shlex.join(value) if isinstance(value, list) else str(value)
