"""Read and validate node.yaml. Every error names the offending field."""

import ipaddress
import math
import re
from collections.abc import Collection
from dataclasses import replace
from pathlib import Path
from typing import Any

import yaml

from hasys.config import (
    API_PORT,
    ARBITER,
    DNS_LABEL,
    GATEWAY,
    HEALTH_PORT,
    LEASE_PORT,
    POLICIES,
    RAFT_PORT,
    ROLES,
    SMALL_CLUSTER_MEMBERS,
    WATCHDOG_MODES,
    BootCommand,
    EtcdConfig,
    HealthEndpointConfig,
    LogConfig,
    Member,
    NodeCommand,
    NodeConfig,
    WatchdogConfig,
    default_watchdog_timeout,
    router_address_error,
)
from hasys.config.arbiter import ArbiterLocation, parse_location
from hasys.config.policy_mode import MODE_FILE, SETTING_KEYS, Mode
from hasys.config.policy_mode_file import SavedMode
from hasys.model import telemetry_config
from hasys.model.coded_messages import concat, msg
from hasys.model.detection import Detection
from hasys.model.errors import ConfigRefused
from hasys.model.telemetry_config import TelemetryConfig
from hasys.model.timing import LEGACY_PROFILES, PROFILES, InvalidTiming, Timing, resolve_profile, timing_settings
from hasys.portable.host import RUN_DIR
from hasys.util.files import check_private, read_text


class _NoAliasLoader(yaml.SafeLoader):
    """A YAML loader that rejects aliases, because a few lines of them can expand beyond the available memory."""

    def compose_node(self, parent: yaml.Node | None, index: yaml.Node | int | None) -> yaml.Node:
        if self.check_event(yaml.AliasEvent):
            mark = self.peek_event().start_mark  # type: ignore[no-untyped-call]  # untyped in the stubs
            raise yaml.constructor.ConstructorError(
                None, None, msg("node_config.yaml_alias", "aliases (*) are not allowed"), mark
            )
        return super().compose_node(parent, index)


def read_yaml(text: str) -> Any:
    """Parse a configuration file. Raise only ``yaml.YAMLError``, whatever the text contains."""
    try:
        return yaml.load(text, Loader=_NoAliasLoader)  # noqa: S506  # a SafeLoader
    except RecursionError:
        raise yaml.YAMLError(msg("node_config.yaml_too_deep", "nested too deeply")) from None
    except (ValueError, OverflowError) as e:  # a malformed number or date
        raise yaml.YAMLError(str(e)) from None


def load(path: Path | str, saved: SavedMode | None = None) -> NodeConfig:
    """Read and validate node.yaml. Raise :class:`ConfigRefused` with the file, the field and the fix in one line.

    The policy is the one in ``saved``, or else in the node's mode file if that exists.
    """
    path = Path(path)
    if path.is_dir():
        path = path / "node.yaml"
    try:
        text = read_text(path)
    except OSError as e:
        raise ConfigRefused(
            msg(
                "node_config.unreadable",
                "{path}: {output}; specify the node.yaml that 'hasys init' wrote",
                path=path,
                output=e.strerror,
            )
        ) from None
    return parse(path, text, saved)


def parse(path: Path, text: str, saved: SavedMode | None = None) -> NodeConfig:
    """Like :func:`load`, but with ``text`` as the content of the file."""
    try:
        raw = read_yaml(text)
    except yaml.YAMLError as e:
        mark = getattr(e, "problem_mark", None)
        line = f":{mark.line + 1}" if mark else ""
        raise ConfigRefused(
            msg(
                "node_config.invalid_yaml",
                "{path}{line}: invalid YAML: {error}",
                path=path,
                line=line,
                error=str(getattr(e, "problem", e)),
            )
        ) from None
    parser = _ConfigParser(path.resolve(), raw)
    saved = saved or SavedMode.read(parser.parse_file_path(raw, "dataDir", "dataDir", "data") / MODE_FILE)
    if saved is None:
        return parser.config()
    parser.members()  # The mode relies on a valid list.
    config = _ConfigParser(path.resolve(), saved.apply_to(raw)).config()
    return replace(
        config,
        policy=saved.mode.policy,
        changed_mode=saved.mode,
        replaced_policy=str(raw.get("policy", "")),
        policy_step=saved.number,
        absent_voter=saved.absent,
    )


def check_mode(mode: Mode, pair: tuple[Member, ...]) -> None:
    """Raise :class:`ConfigRefused` unless the node.yaml of these two nodes could have this policy and its settings."""
    parser = _ConfigParser(Path("node.yaml"), {"policy": mode.policy})
    for key in [*sorted(mode.settings.keys() - SETTING_KEYS), *["stage"] * bool(mode.stage)]:
        parser.refuse(key[:80], msg("node_config.unknown_member_field", "unknown field"))
    parser.raw |= mode.settings
    parser.policy(pair)
    parser.parse_arbiter()
    parser.parse_router(pair)


_SIZE = re.compile(r"(\d{1,6})(KiB|MiB)")
_KERNEL_MODULE = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,62}")
_DURATION = re.compile(r"(\d{1,9}(?:\.\d{1,6})?)(ms|s|m|h)")


HOST_PORT = re.compile(r"([A-Za-z0-9.-]+|\[[0-9A-Fa-f:.]+\]):\d{1,5}")
"""Matches ``host:port``."""
_ETCD_FILES = {"ca": "ca.crt", "certificate": "client.crt", "key": "client.key"}


class _ConfigParser:
    """A parser for the top-level mapping of node.yaml."""

    KEYS = frozenset({
        "cluster", "clusterId", "node", "members", "profile", "timing", "tls", "leaseSecret", "nodeSecret", "dataDir",
        "runDir", "policy", "arbiter", "router",
        "commonStart", "commonStop", "watchdog", "lastResort", "telemetry", "health", "log", "reboot", "etcd",
        "detection", "autoRestart",
    })  # fmt: skip

    def __init__(self, path: Path, raw: Any) -> None:
        self.path = path
        if not isinstance(raw, dict):
            raise ConfigRefused(
                msg(
                    "node_config.not_a_mapping",
                    "{path}: expected a mapping with the fields {names}",
                    path=path,
                    names=", ".join(sorted(self.KEYS)),
                )
            )
        self.raw = raw
        for key in raw:
            if key not in self.KEYS:
                self.refuse(
                    str(key),
                    msg(
                        "node_config.unknown_top_level_field",
                        "unknown field; valid fields are {names}",
                        names=", ".join(sorted(self.KEYS)),
                    ),
                )

    def refuse(self, field: str, reason: str) -> Any:
        raise ConfigRefused(concat(self.path, ": ", field, ": ", reason))

    def parse_string(self, source: dict[str, Any], key: str, field_path: str, default: str | None = None) -> str:
        value = source.get(key, default)
        if not isinstance(value, str) or not value:
            self.refuse(field_path, msg("node_config.expected_string", t"expected a string, got {value!r}"))
        return str(value)

    def parse_choice(
        self,
        source: dict[str, Any],
        key: str,
        field_path: str,
        default: str | None,
        options: Collection[str],
        hint: str = "",
    ) -> str:
        value = self.parse_string(source, key, field_path, default)
        if value not in options:
            self.refuse(
                field_path,
                msg(
                    "node_config.invalid_choice",
                    "invalid value {value!r}; {advice}",
                    value=value,
                    advice=hint or msg("node_config.use_one_of", "use one of {names}", names=", ".join(options)),
                ),
            )
        return value

    def parse_positive_int(
        self, source: dict[str, Any], key: str, field_path: str, default: int, maximum: int, hint: str
    ) -> int:
        """Return an integer from 1 to ``maximum``."""
        value = source.get(key, default)
        if not isinstance(value, int) or isinstance(value, bool) or not 1 <= value <= maximum:
            self.refuse(field_path, concat(f"{value!r}", hint))
        return int(value)

    def parse_dns_label(self, source: dict[str, Any], key: str, field_path: str) -> str:
        value = self.parse_string(source, key, field_path)
        if not DNS_LABEL.match(value):
            self.refuse(
                field_path,
                msg(
                    "node_config.invalid_label",
                    t"{value!r} is not a valid DNS label; use a-z, 0-9 and '-', at most 63 characters",
                ),
            )
        return value

    def parse_file_path(self, source: dict[str, Any], key: str, field_path: str, default: str) -> Path:
        return self.path.parent / self.parse_string(source, key, field_path, default)

    def members(self) -> tuple[Member, ...]:
        raw = self.raw.get("members")
        if not isinstance(raw, list) or not raw or len(raw) > SMALL_CLUSTER_MEMBERS:
            self.refuse(
                "members",
                msg(
                    "node_config.invalid_member_list",
                    "expected a list of 1 to {limit} members",
                    limit=SMALL_CLUSTER_MEMBERS,
                ),
            )
        members = tuple(self.parse_member(i, m) for i, m in enumerate(raw or ()))
        names = [m.name for m in members]
        if len(set(names)) != len(names):
            self.refuse("members", msg("node_config.duplicate_member", "two members have the same name"))
        seen: dict[tuple[str, int], str] = {}
        for m in members:
            for address in m.addresses:
                for port in {m.api_port, m.raft_port}:
                    if seen.setdefault((address, port), m.name) != m.name:
                        self.refuse(
                            "members",
                            msg(
                                "node_config.port_conflict",
                                "{node} and {other} both use {address} port {port}",
                                node=m.name,
                                other=seen[address, port],
                                address=address,
                                port=port,
                            ),
                        )
        return members

    def parse_member(self, index: int, raw: Any) -> Member:
        field_path = f"members[{index}]"
        if not isinstance(raw, dict):
            self.refuse(
                field_path, msg("node_config.member_not_a_mapping", "expected a mapping with name, role, addresses")
            )
        for key in raw:
            if key not in ("name", "role", "addresses", "apiPort", "raftPort", "leasePort", "site", "copies"):
                self.refuse(f"{field_path}.{key}", msg("node_config.unknown_member_field", "unknown field"))
        role = self.parse_choice(raw, "role", f"{field_path}.role", "Voter", ROLES)
        addresses = raw.get("addresses")
        if not isinstance(addresses, list) or not 1 <= len(addresses) <= 8:
            self.refuse(
                f"{field_path}.addresses",
                msg("node_config.invalid_address_list", "expected a list of 1 to 8 IP addresses"),
            )
        for address in addresses:
            try:
                ipaddress.ip_address(address)
            except ValueError:
                self.refuse(
                    f"{field_path}.addresses",
                    msg("node_config.invalid_address", t"{address!r} is not an IP address"),
                )
        api, raft, lease = (
            self.parse_positive_int(
                raw,
                key,
                f"{field_path}.{key}",
                default,
                65535,
                msg("node_config.invalid_port", " is not a valid port; use 1 to 65535"),
            )
            for key, default in (("apiPort", API_PORT), ("raftPort", RAFT_PORT), ("leasePort", LEASE_PORT))
        )
        site = self.parse_dns_label(raw, "site", f"{field_path}.site") if "site" in raw else ""
        name, copies = self.parse_dns_label(raw, "name", f"{field_path}.name"), raw.get("copies", False)
        if not isinstance(copies, bool):
            self.refuse(
                f"{field_path}.copies",
                msg("node_config.invalid_boolean", "invalid value {value!r}; use true or false", value=copies),
            )
        return Member(name, role, tuple(map(str, addresses)), api, raft, lease, site, copies)

    def parse_router(self, members: tuple[Member, ...]) -> str:
        if self.raw.get("policy") != GATEWAY:
            if "router" in self.raw:
                self.refuse(
                    "router", msg("node_config.router_unused", "applies only to policy gateway; remove this field")
                )
            return ""
        if "router" not in self.raw:
            self.refuse(
                "router",
                msg(
                    "node_config.router_required",
                    "policy gateway requires the address of the router, such as router: 10.0.0.254",
                ),
            )
        router = self.parse_string(self.raw, "router", "router")
        if error := router_address_error(router, members):
            self.refuse("router", error)
        return router

    def policy(self, members: tuple[Member, ...]) -> str:
        if "policy" not in self.raw:
            return ""
        policy = self.parse_choice(self.raw, "policy", "policy", None, POLICIES)
        if len(members) != 2 or not all(m.role == "Voter" for m in members):
            self.refuse(
                "policy",
                msg(
                    "node_config.policy_needs_two_nodes",
                    "applies only to a cluster of exactly two voters; remove this field",
                ),
            )
        return policy

    def parse_arbiter(self) -> ArbiterLocation | None:
        needed = self.raw.get("policy") == ARBITER
        if "arbiter" not in self.raw:
            if needed:
                self.refuse(
                    "arbiter",
                    msg(
                        "node_config.arbiter_required",
                        "policy arbiter requires a disk that both nodes share, such as arbiter: /dev/disk/by-id/...",
                    ),
                )
            return None
        if not needed:
            self.refuse(
                "arbiter", msg("node_config.arbiter_unused", "applies only to policy arbiter; remove this field")
            )
        text = self.parse_string(self.raw, "arbiter", "arbiter")
        try:
            return parse_location(text)
        except ConfigRefused as e:
            self.refuse("arbiter", str(e))
            raise

    def config(self) -> NodeConfig:
        name = self.parse_dns_label(self.raw, "node", "node")
        cluster = self.parse_dns_label(self.raw, "cluster", "cluster")
        members = self.members()
        if name not in {m.name for m in members}:
            self.refuse(
                "node",
                msg(
                    "node_config.node_not_a_member",
                    "{node!r} is not one of the members ({names})",
                    node=name,
                    names=", ".join(m.name for m in members),
                ),
            )
        profile_name = self.parse_choice(self.raw, "profile", "profile", "default", PROFILES)
        timing = self.parse_timing(profile_name)
        tls = self.raw.get("tls", {})
        if not isinstance(tls, dict):
            self.refuse("tls", msg("node_config.tls_not_a_mapping", "expected a mapping with ca, certificate, key"))
        config = NodeConfig(
            path=self.path,
            cluster=cluster,
            cluster_id=self.parse_string(self.raw, "clusterId", "clusterId"),
            name=name,
            members=members,
            profile=profile_name,
            ca=self.parse_file_path(tls, "ca", "tls.ca", "ca.crt"),
            certificate=self.parse_file_path(tls, "certificate", "tls.certificate", "node.crt"),
            key=self.parse_file_path(tls, "key", "tls.key", "node.key"),
            lease_secret=self.parse_file_path(self.raw, "leaseSecret", "leaseSecret", "lease.secret"),
            node_secret=self.parse_file_path(self.raw, "nodeSecret", "nodeSecret", "node.secret"),
            data_dir=self.parse_file_path(self.raw, "dataDir", "dataDir", "data"),
            run_dir=Path(self.parse_string(self.raw, "runDir", "runDir", str(RUN_DIR / f"{cluster}-{name}"))),
            policy=self.policy(members),
            arbiter=self.parse_arbiter(),
            router=self.parse_router(members),
            common_start=self.parse_common_start(),
            common_stop=self.parse_node_command("commonStop", "5m"),
            watchdog=self.parse_watchdog(timing.ttl),
            last_resort=self.parse_choice(
                self.raw,
                "lastResort",
                "lastResort",
                "restart",
                ("restart", "none"),
                msg("node_config.use_restart_or_none", "use restart or none"),
            )
            == "restart",
            auto_restart=self.parse_auto_restart(),
            log=self.log(),
            telemetry=self.parse_telemetry(members, name),
            health=self.parse_health_endpoint(),
            reboot=self.parse_node_command("reboot", "60s"),
            timing=timing,
            detection=self.parse_detection(),
            etcd=self.parse_etcd(),
        )
        for field, file in (("tls.key", config.key), ("nodeSecret", config.node_secret)):
            self.check_secret_file_mode(field, file)
        if config.lease_secret.exists():  # only voters have it
            self.check_secret_file_mode("leaseSecret", config.lease_secret)
        return config

    def parse_auto_restart(self) -> bool:
        if not isinstance(value := self.raw.get("autoRestart", True), bool):
            self.refuse(
                "autoRestart",
                msg("node_config.invalid_boolean", t"invalid value {value!r}; use true or false"),
            )
        return bool(value)

    def parse_timing(self, name: str) -> Timing:
        raw = self.raw.get("timing", {})
        known = {key: field for key, (field, _) in timing_settings(PROFILES[name]).items()}
        if not isinstance(raw, dict) or not set(raw) <= set(known):
            self.refuse(
                "timing",
                msg("node_config.invalid_timing", "expected a mapping of {names} to durations", names=", ".join(known)),
            )
        try:
            return resolve_profile(
                name, {known[key]: self.seconds(raw, "timing", key, "") for key in raw}, LEGACY_PROFILES
            )
        except InvalidTiming as e:
            raise ConfigRefused(concat(self.path, ": ", e)) from None

    def parse_detection(self) -> Detection | None:
        raw = self.raw.get("detection")
        if raw is None:
            return None
        misses = raw.get("misses") if isinstance(raw, dict) and set(raw) == {"interval", "misses"} else None
        if type(misses) is not int or not 0 < misses < 2**32:
            self.refuse(
                "detection",
                msg(
                    "node_config.invalid_detection",
                    "expected a mapping such as {example}",
                    example="{interval: 1s, misses: 3}",
                ),
            )
            return None
        return Detection(self.seconds(raw, "detection", "interval", ""), misses)

    def parse_watchdog(self, ttl: float) -> WatchdogConfig:
        """Parse ``off``, ``auto``, ``required``, or a mapping with ``mode``, ``device``, ``timeout`` and ``driver``."""
        raw = self.raw.get("watchdog", "off")
        raw = dict(raw) if isinstance(raw, dict) else {"mode": raw}
        telemetry_config.check_known_fields("watchdog", raw, ("mode", "device", "timeout", "driver"), self.refuse)
        if raw.get("mode") is False:  # an unquoted off is a boolean in YAML
            raw["mode"] = "off"
        if raw.get("mode") not in WATCHDOG_MODES:
            self.refuse(
                "watchdog.mode",
                msg(
                    "node_config.invalid_watchdog_mode",
                    "invalid value {value!r}; use one of {names}",
                    value=raw.get("mode"),
                    names=", ".join(WATCHDOG_MODES),
                ),
            )
        device = self.parse_string(raw, "device", "watchdog.device", "/dev/watchdog")
        if not device.startswith("/dev/"):
            self.refuse(
                "watchdog.device",
                msg(
                    "node_config.invalid_watchdog_device",
                    t"{device!r} is not a device; use a path such as /dev/watchdog0",
                ),
            )
        driver = self.parse_string(raw, "driver", "watchdog.driver") if "driver" in raw else ""
        if driver and not _KERNEL_MODULE.fullmatch(driver):
            self.refuse(
                "watchdog.driver",
                msg(
                    "node_config.invalid_watchdog_driver",
                    t"{driver!r} is not a kernel module name; use a name such as softdog",
                ),
            )
        shortest = math.ceil(2 * ttl)
        timeout = self.seconds(raw, "watchdog", "timeout", f"{default_watchdog_timeout(ttl)}s")
        if timeout != int(timeout) or not 2 * ttl <= timeout <= 600:
            least = msg(
                "node_config.watchdog_minimum", "{seconds}s (twice the lease TTL of this profile)", seconds=shortest
            )
            self.refuse(
                "watchdog.timeout",
                msg(
                    "node_config.invalid_watchdog_timeout",
                    "invalid value {seconds:g}s; use whole seconds, from {minimum} to 600s",
                    seconds=timeout,
                    minimum=least,
                ),
            )
        return WatchdogConfig(raw["mode"], Path(device), int(timeout), driver)

    def parse_etcd(self) -> EtcdConfig | None:
        raw = self.parse_optional_section("etcd", ("servers", "ca", "certificate", "key", "space"))
        if raw is None:
            return None
        servers = raw.get("servers")
        if (
            not isinstance(servers, list)
            or not servers
            or not all(HOST_PORT.fullmatch(str(server)) for server in servers)
        ):
            self.refuse(
                "etcd.servers",
                msg(
                    "node_config.invalid_etcd_servers",
                    "expected a list such as [10.0.0.1:2379, 10.0.0.2:2379, 10.0.0.3:2379]",
                ),
            )
        space = self.parse_string(raw, "space", "etcd.space", f"/hasys/{self.raw['clusterId']}/")
        if not space.endswith("/"):
            self.refuse(
                "etcd.space",
                msg(
                    "node_config.invalid_etcd_prefix",
                    "{prefix!r} must end with a slash, so that it matches no unrelated keys",
                    prefix=space,
                ),
            )
        ca, certificate, key = (
            self.parse_file_path(raw, field, f"etcd.{field}", f"etcd/{name}") for field, name in _ETCD_FILES.items()
        )
        self.check_secret_file_mode("etcd.key", key)
        return EtcdConfig(tuple(map(str, servers or ())), ca, certificate, key, space)

    def log(self) -> LogConfig:
        raw = self.parse_optional_section("log", ("format", "size", "keep")) or {}
        log_format = self.parse_choice(
            raw,
            "format",
            "log.format",
            "text",
            ("text", "json"),
            msg("node_config.use_text_or_json", "use text or json"),
        )
        size = self.parse_string(raw, "size", "log.size", "1MiB")
        match = _SIZE.fullmatch(size)
        max_bytes = int(match[1]) << {"KiB": 10, "MiB": 20}[match[2]] if match else 0
        if not 64 << 10 <= max_bytes <= 100 << 20:
            self.refuse(
                "log.size",
                msg(
                    "node_config.invalid_log_size",
                    t"invalid size {size!r}; use 64KiB to 100MiB, such as 512KiB or 10MiB",
                ),
            )
        return LogConfig(
            log_format,
            max_bytes,
            self.parse_positive_int(
                raw,
                "keep",
                "log.keep",
                1,
                99,
                msg("node_config.invalid_log_count", " is not a valid number of files; use 1 to 99"),
            ),
        )

    def parse_telemetry(self, members: tuple[Member, ...], name: str) -> TelemetryConfig | None:
        raw = self.parse_optional_section("telemetry", ("prometheus", "otlp"))
        if raw is None:
            return None
        first_address = next(m.addresses[0] for m in members if m.name == name)
        return telemetry_config.parse_telemetry(
            raw, self.refuse, lambda otlp: self.seconds(dict(otlp), "telemetry.otlp", "interval", "15s"), first_address
        )

    def parse_health_endpoint(self) -> HealthEndpointConfig | None:
        if "health" not in self.raw:
            return None
        raw = self.parse_optional_section("health", ("address", "port")) or {}
        return HealthEndpointConfig(**telemetry_config.parse_listener("health", raw, self.refuse, "", HEALTH_PORT))

    def parse_common_start(self) -> BootCommand | None:
        raw = self.parse_optional_section("commonStart", ("command", "timeout", "wait", "onFailure"))
        if raw is None:
            return None
        options = ("Stop", "Continue")
        on_failure = self.parse_choice(
            raw,
            "onFailure",
            "commonStart.onFailure",
            "Stop",
            options,
            msg("node_config.use_stop_or_continue", "use Stop or Continue"),
        )
        return BootCommand(
            self.parse_command_argv(raw, "commonStart"),
            self.seconds(raw, "commonStart", "timeout", "5m"),
            self.seconds(raw, "commonStart", "wait", "0s"),
            on_failure == "Continue",
        )

    def parse_node_command(self, field: str, default_timeout: str) -> NodeCommand | None:
        raw = self.parse_optional_section(field, ("command", "timeout"))
        if raw is None:
            return None
        return NodeCommand(self.parse_command_argv(raw, field), self.seconds(raw, field, "timeout", default_timeout))

    def parse_optional_section(self, field: str, known: tuple[str, ...]) -> dict[str, Any] | None:
        """Return an optional mapping after checking that it has only the ``known`` keys, or None if it is absent."""
        raw = self.raw.get(field)
        if raw is None:
            return None
        if not isinstance(raw, dict):
            self.refuse(
                field,
                msg("node_config.section_not_a_mapping", "expected a mapping with {names}", names=", ".join(known)),
            )
        telemetry_config.check_known_fields(field, raw, known, self.refuse)
        return dict(raw)

    def parse_command_argv(self, raw: dict[str, Any], field: str) -> tuple[str, ...]:
        value = raw.get("command")
        if not isinstance(value, list) or not value or not all(isinstance(word, str) and word for word in value):
            self.refuse(
                f"{field}.command",
                msg("node_config.invalid_command", "expected a list of strings: the program and its arguments"),
            )
        return tuple(str(word) for word in value or ())

    def seconds(self, raw: dict[str, Any], field: str, key: str, default: str) -> float:
        value = self.parse_string(raw, key, f"{field}.{key}", default)
        match = _DURATION.fullmatch(value)
        if match is None:
            self.refuse(
                f"{field}.{key}",
                msg(
                    "node_config.invalid_duration",
                    t"{value!r} is not a duration; use a value such as 500ms, 1.5s, 2m or 1h",
                ),
            )
            return 0.0
        total = float(match[1]) / 1000 if match[2] == "ms" else float(match[1]) * {"s": 1, "m": 60, "h": 3600}[match[2]]
        if total > 86_400:
            self.refuse(
                f"{field}.{key}",
                msg("node_config.duration_too_long", t"{value} is too long; the maximum is 24h"),
            )
        return total

    def check_secret_file_mode(self, field: str, file: Path) -> None:
        """Refuse a secret that other users can read, as ssh does."""
        try:
            check_private(file)
        except OSError as e:
            self.refuse(field, f"{file}: {e.strerror}")
        except ConfigRefused as e:
            self.refuse(field, str(e))
