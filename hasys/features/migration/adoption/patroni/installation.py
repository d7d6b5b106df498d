"""Read how Patroni is installed on this node, from its systemd unit. The functions block, and raise ``Refused``."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml

from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.resources.postgresql.distribution_unit import read_environment
from hasys.resources.postgresql.local_instance_discovery import setpriv_prefix
from hasys.util import commands, systemd

CONTROL_TIMEOUT_SECONDS = 60.0
_COMMAND = re.compile(r"(?m)^(?>.*?argv\[\]=)(?:\S+ )*?(/\S*/patroni)(?: ([^\s;-]\S*))? ;")
_VARIABLE = re.compile(r"\$\{?(\w+)\}?")
_OVERRIDES = {
    "PATRONI_NAME": ("name",),
    "PATRONI_SCOPE": ("scope",),
    "PATRONI_RESTAPI_USERNAME": ("restapi", "authentication", "username"),
    "PATRONI_RESTAPI_PASSWORD": ("restapi", "authentication", "password"),
    **{
        f"PATRONI_{section}_{key}".upper(): (section, key)
        for section, keys in {
            "restapi": "listen connect_address certfile keyfile keyfile_password cafile verify_client",
            "ctl": "certfile keyfile keyfile_password",
            "postgresql": "listen data_dir config_dir bin_dir",
            "citus": "group database",
        }.items()
        for key in keys.split()
    },
}
"""The environment variables that override a setting on which an adoption depends."""


def lookup(config: object, *path: str) -> Any:
    """Return the value at a path in a configuration, or None if it is not set."""
    for key in path:
        config = config.get(key) if isinstance(config, Mapping) else None
    return config


def is_on(value: object) -> bool:
    return str(value).lower() in ("on", "true", "yes", "1", "quorum")


@dataclass(frozen=True, slots=True)
class Installation:
    """Patroni on this node, whether it is running or not."""

    unit: str
    program: Path
    user: str
    config_path: str
    """The configuration file or directory. It is empty if the environment has all settings."""
    environment: Mapping[str, str]
    config: Mapping[str, Any]
    text: str
    """The configuration as YAML. It is the user's own file if that has all settings."""

    @property
    def data(self) -> Path:
        return Path(str(lookup(self.config, "postgresql", "data_dir") or ""))

    def control(self, *arguments: str) -> str:
        """Run patronictl, which reads the distributed store even while Patroni is stopped, and return its output."""
        options = ["-c", self.config_path] if self.config_path else []
        command = [*setpriv_prefix(self.user), str(self.program.with_name("patronictl")), *options, *arguments]
        environment = {**commands.untranslated_environment(), "HOME": "/", **self.environment}
        return commands.run(command, timeout=CONTROL_TIMEOUT_SECONDS, environment=environment).stdout

    def read_dynamic_config(self) -> Mapping[str, Any]:
        """Return the dynamic configuration from the distributed store."""
        config = _parse(self.control("show-config"), "patronictl show-config")
        if not config:
            raise Refused(msg("adopt_patroni.store_empty", "Patroni's distributed store no longer has this cluster"))
        return config

    def list_registered_members(self) -> list[str]:
        """Return the members whose keys in the distributed store have not expired."""
        try:
            return [row["Member"] for row in json.loads(self.control("list", "-f", "json") or "[]")]
        except (ValueError, TypeError, KeyError) as e:
            raise _unreadable("patronictl list", e) from None


def find_active_units(pattern: str) -> list[str]:
    """Return the running services whose names match a pattern."""
    return [unit for unit in systemd.list_active_services(pattern) if not unit.startswith("hasys-")]


def read_unit(unit: str) -> tuple[dict[str, str], Mapping[str, str]]:
    """Return the properties of a unit that describe its commands, and its environment."""
    status = systemd.show(unit, "ExecStart", "Environment", "EnvironmentFiles", "User", "WorkingDirectory")
    environment = read_environment(status)
    properties = {
        name: _VARIABLE.sub(lambda found: environment.get(found[1], ""), status[name]) for name in status.properties
    }
    return properties, environment


def read_installation(unit: str, config_path: str = "") -> Installation:
    """Read the unit and the configuration that it names. ``config_path`` replaces the latter."""
    properties, environment = read_unit(unit)
    if (command := _COMMAND.search(properties.get("ExecStart", ""))) is None:
        raise Refused(msg("adopt_patroni.not_patroni", t"{unit} does not run patroni; name Patroni's unit with --unit"))
    path = config_path or command[2] or ""
    if path:
        path = str(Path(properties.get("WorkingDirectory", "").lstrip("!-") or "/", path))
    texts = _read_files(Path(path)) if path else [environment.get("PATRONI_CONFIGURATION", "")]
    config: dict[str, Any] = {}
    for text in texts:
        _merge(config, _parse(text, path or unit))
    overrides = {keys: environment[name] for name, keys in _OVERRIDES.items() if environment.get(name)}
    for keys, value in overrides.items():
        nested: Any = value
        for key in reversed(keys):
            nested = {key: nested}
        _merge(config, nested)
    return Installation(
        unit=unit,
        program=Path(command[1]),
        user=properties.get("User") or "root",
        config_path=path,
        environment=environment,
        config=config,
        text=texts[0] if len(texts) == 1 and not overrides else yaml.safe_dump(config, sort_keys=False),
    )


def _read_files(path: Path) -> list[str]:
    try:
        files = sorted(f for f in path.iterdir() if f.suffix in (".yml", ".yaml")) if path.is_dir() else [path]
        return [file.read_text("utf-8", "replace") for file in files]
    except OSError as e:
        raise _unreadable(str(path), e.strerror) from None


def _parse(text: str, source: str) -> dict[str, Any]:
    try:
        parsed = yaml.safe_load(text) or {}
    except yaml.YAMLError as e:  # The error's text quotes the line, which may have a password.
        raise _unreadable(source, getattr(e, "problem", None) or "YAML") from None
    if not isinstance(parsed, dict):
        raise _unreadable(source, "YAML")
    return parsed


def _merge(target: dict[str, Any], source: Mapping[str, Any]) -> None:
    for key, value in source.items():
        if isinstance(value, dict) and isinstance(target.get(key), dict):
            _merge(target[key], value)
        else:
            target[key] = value


def _unreadable(source: str, cause: object) -> Refused:
    return Refused(msg("adopt_patroni.unreadable", t"cannot read {source}: {cause}"))
