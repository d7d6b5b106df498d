"""Import the configuration of Patroni: patroni.yml, and the dynamic configuration from ``patronictl show-config``.

A Patroni cluster becomes a group with a PostgreSQL resource that uses the existing data directories. The replication
mode is always written out, because Patroni is asynchronous by default and hasys is synchronous.
"""

import re
import shlex
from collections.abc import Mapping, Sequence
from typing import Any

from hasys.api.schema import string_formats
from hasys.features.migration.importing.patroni.server_checks import ServerFinder, check_server, check_sockets
from hasys.features.migration.importing.patroni.settings import Settings
from hasys.features.migration.importing.patroni.untranslated import DYNAMIC_KEYS, report, report_remaining
from hasys.features.migration.importing.result import ImportResult, parse_nodes, to_dns_label
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import Refused
from hasys.model.unsafe_postgresql_settings import find_warnings

_LOCAL_KEYS = ("scope", "name", "restapi", "bootstrap", "tags")
_DYNAMIC_SOURCE = "(show-config) "
_TRUE, _FALSE = ("on", "true", "yes", "1"), ("off", "false", "no", "0", "")
_DEBIAN_CONFIG_DIR = re.compile(r"/etc/postgresql/(\d+(?:\.\d)?/[^/]+)")
_SECRET_ARGUMENT = re.compile(r"pass|pwd|secret|token|key|credential|auth|://[^/\s]*@", re.IGNORECASE)
_MAX_STOP_SECONDS = 3600
_INTEGER = re.compile(r"-?[0-9]{1,9}")
_TLS_FIELDS = {"certfile": "certificateFile", "keyfile": "keyFile", "cafile": "clientCaFile"}
_Tags = Mapping[str, Mapping[str, str]]


def translate(
    text: str,
    nodes: Sequence[str],
    *,
    dynamic: str | None = None,
    group: str = "",
    data_dir: str = "",
    address: str = "",
    leader: str = "",
    primary_role: str = "primary",
    tags: Mapping[str, Mapping[str, object]] | None = None,
    find_server: ServerFinder | None = lambda name, data_dir: None,
) -> ImportResult:
    """Translate a patroni.yml, or a dynamic configuration alone. Raise ``Refused`` if hasys cannot run the cluster.

    ``nodes`` are arguments such as ``n1`` or ``n1=100``. The file belongs to the node with its ``name``, or else to the
    first. ``dynamic`` is YAML or JSON, and replaces ``bootstrap.dcs``. ``tags`` has the tags of the other nodes.
    ``leader`` is the node whose data is used. ``primary_role`` is passed to callbacks, and is ``master`` before
    Patroni 4. ``find_server`` is None for an adoption, which examines the running cluster itself.
    """
    result = ImportResult()
    local, shared = _read_configuration(result, text, dynamic, is_live=find_server is None)
    _refuse_unsupported(local, shared)
    scope = local.text("scope")
    group = group or (to_dns_label(scope, "db") if "$" not in scope else "db")
    local.pop("scope")
    all_tags = _read_tags(result, local, nodes, tags)
    group_nodes = _translate_nodes(result, nodes, all_tags, is_synchronous=_is_synchronous(shared))
    group_spec = {"nodes": group_nodes, **_translate_stop_timeout(result, shared)}
    result.add_object("Group", group, group_spec)
    data = data_dir or local.text("postgresql", "data_dir")
    spec: dict[str, Any] = {"cluster": _translate_directories(result, local, data_dir)}
    check_sockets(result, local, shared, data)
    if find_server is not None:
        check_server(result, local, shared, data, address, find_server(spec["cluster"], data))
    if leader:
        spec["firstCopy"] = leader
    else:
        result.record_behavior_difference(
            msg(
                "import_patroni.leader_required",
                "several nodes have data, so spec.initialPrimary must name Patroni's last leader; set it with --leader",
            )
        )
    spec |= _translate_replication(result, local, shared)
    if checks := _translate_rest_api(result, local, all_tags, knows_all_members=tags is not None):
        spec["patroniChecks"] = checks
    scripts = _Scripts(result, local, shared, group)
    if pre_promote := scripts.add_pre_promote():
        spec["after"] = [pre_promote]
    database = result.add_object("PostgreSQL", f"{group[:56]}-server", spec, group)
    if address:
        result.add_object("VirtualIP", f"{group[:56]}-ip", {"address": address, "after": [database]}, group)
    scripts.add_callbacks(database, scope or group, primary_role)
    result.record_behavior_difference(
        msg(
            "import_patroni.faster_failover",
            "hasys detects a lost node in about a second with the default profile, and Patroni after its ttl",
        )
    )
    result.record_behavior_difference(
        msg(
            "import_patroni.required_settings",
            "hasys overrides a few parameters, such as ssl and fsync; see 'hasys help postgresql-settings'",
        )
    )
    if local.text("consul", "register_service").lower() in _TRUE:
        reason = msg(
            "import_patroni.consul_service",
            "hasys registers no service in Consul; clients that find the primary there need a virtual IP (--address)",
        )
        report(result, local, ("consul", "register_service"), reason)
    report_remaining(result, local)
    report_remaining(result, shared)
    return result


def is_configuration(text: str) -> bool:
    """Return whether the text looks like a patroni.yml or a dynamic configuration, even if it is not valid YAML."""
    keys = set(re.findall(r"""^[ {]*["']?(\w+)["']? *:""", text, re.MULTILINE)) | set(re.findall(r'"(\w+)":', text))
    markers = {"scope", "restapi", "bootstrap", "postgresql", "data_dir", *DYNAMIC_KEYS}
    return len(keys & markers) >= 2 and not keys & {"apiVersion", "services"}


def _read_configuration(
    result: ImportResult, text: str, dynamic: str | None, *, is_live: bool
) -> tuple[Settings, Settings]:
    """Return the local and the dynamic configuration. ``is_live`` means that Patroni itself supplied the latter."""
    local = Settings.parse(text)
    if not any(local.has(key) for key in (*_LOCAL_KEYS, "postgresql", *DYNAMIC_KEYS)):
        raise Refused(msg("import_patroni.not_a_mapping", "the file has no settings of Patroni"))
    if not _is_local(local) and dynamic is None:
        return Settings({}), local
    for key in DYNAMIC_KEYS:
        reason = msg("import_patroni.only_dynamic", "Patroni ignores this setting outside the dynamic configuration")
        report(result, local, (key,), reason)
    if dynamic is not None:
        reason = msg("import_patroni.replaced_by_dynamic", "replaced by the dynamic configuration")
        report(result, local, ("bootstrap", "dcs"), reason)
        return local, Settings.parse(dynamic, _DYNAMIC_SOURCE) if is_live else _parse_dynamic(dynamic)
    result.record_behavior_difference(
        msg(
            "import_patroni.dynamic_missing",
            "the replication mode is taken from bootstrap.dcs, which is outdated after 'patronictl edit-config'; pass "
            "the output of 'patronictl show-config' with --dynamic",
        )
    )
    return local, local.pop_section("bootstrap", "dcs")


def _is_local(settings: Settings) -> bool:
    return any(settings.has(key) for key in _LOCAL_KEYS) or settings.has("postgresql", "data_dir")


def _parse_dynamic(text: str) -> Settings:
    """Raise ``Refused`` for any other file. It would lack synchronous_mode, and make the cluster asynchronous."""
    try:
        shared = Settings.parse(text, _DYNAMIC_SOURCE)
    except Refused as error:
        raise Refused(concat("--dynamic: ", error)) from None
    # Patroni stores whatever 'edit-config' is given, so one local setting among dynamic ones proves nothing.
    is_member_file = shared.has("bootstrap", "dcs") or (shared.has("name") and shared.has("postgresql", "data_dir"))
    is_dynamic = any(map(shared.has, DYNAMIC_KEYS)) or (shared.has("postgresql") and not _is_local(shared))
    if is_member_file or (list(shared) and not is_dynamic):
        raise Refused(
            msg(
                "import_patroni.not_dynamic",
                "--dynamic does not name the dynamic configuration; pass the output of 'patronictl show-config'",
            )
        )
    return shared


def _refuse_unsupported(local: Settings, shared: Settings) -> None:
    if local.has("citus"):
        raise Refused(msg("import_patroni.citus", "this is a Citus cluster, whose workers hasys cannot register"))
    if any(shared.text("standby_cluster", key) for key in ("host", "port", "restore_command")):
        raise Refused(
            msg(
                "import_patroni.standby_cluster",
                "this is a standby cluster, which hasys would promote; import the primary cluster, and add these "
                "servers to it as a remote site",
            )
        )


def _translate_directories(result: ImportResult, local: Settings, data_dir: str) -> str:
    """Return the value of ``spec.cluster``, which names the directory that contains postgresql.conf."""
    if data_dir:
        for key in ("data_dir", "config_dir"):
            report(
                result, local, ("postgresql", key), msg("import_patroni.replaced_by_option", "replaced by --data-dir")
            )
        return data_dir.rstrip("/")
    data, config = (re.sub("/+", "/", local.text("postgresql", key)).rstrip("/") for key in ("data_dir", "config_dir"))
    directory = config or data
    if not directory.startswith("/") or string_formats.check_postgresql_cluster(directory):
        raise Refused(
            msg(
                "import_patroni.data_dir_required",
                "postgresql.data_dir is missing or is not a plain absolute path; name the directory with --data-dir",
            )
        )
    local.pop("postgresql", "data_dir")
    local.pop("postgresql", "config_dir")
    if match := _DEBIAN_CONFIG_DIR.fullmatch(directory):
        directory = match[1]
    if config and config != data:
        result.record_behavior_difference(
            msg(
                "import_patroni.separate_config",
                "hasys finds the data through data_directory in {path}/postgresql.conf, so check that it is set",
                path=config,
            )
        )
    return directory


def _read_tags(
    result: ImportResult, local: Settings, arguments: Sequence[str], others: Mapping[str, Mapping[str, object]] | None
) -> _Tags:
    """Return the tags of each node: those in the file for its own node, and the given ones for the others."""
    names = [argument.partition("=")[0] for argument in arguments]
    name = to_dns_label(local.text("name"), "")
    if name in names:
        local.pop("name")
    else:
        name = names[0]
        reason = msg("import_patroni.member_name", "this member is taken to be the node {node}", node=name)
        report(result, local, ("name",), reason)
    tags = {node: {key: str(value) for key, value in (others or {}).get(node, {}).items()} for node in names}
    for key in ("nofailover", "nosync", "noloadbalance", "failover_priority"):
        is_valid = key != "failover_priority" or _INTEGER.fullmatch(local.text("tags", key))
        if is_valid and (setting := local.pop("tags", key)):
            tags[name][key] = setting.value or ""
    for key in ("clonefrom", "nostream"):
        if local.text("tags", key).lower() in _FALSE:
            local.pop("tags", key)
    if others is None and len(names) > 1:
        result.record_behavior_difference(
            msg(
                "import_patroni.other_tags",
                "only the tags of {node} are known; if another member has nofailover, give its node takeover: Manual",
                node=name,
            )
        )
    return tags


def _has_tag(tags: Mapping[str, str], name: str) -> bool:
    return tags.get(name, "").lower() not in _FALSE


def _translate_nodes(
    result: ImportResult, arguments: Sequence[str], tags: _Tags, *, is_synchronous: bool
) -> list[dict[str, Any]]:
    nodes = parse_nodes(arguments)
    has_priorities = any("failover_priority" in entry for entry in tags.values())
    for node, argument in zip(nodes, arguments, strict=True):
        entry = tags[node["name"]]
        priority = int(text) if _INTEGER.fullmatch(text := entry.get("failover_priority", "")) else 1
        # As in Patroni, nofailover overrides a contradicting priority.
        is_excluded = _has_tag(entry, "nofailover") if "nofailover" in entry else priority <= 0
        if is_synchronous and _has_tag(entry, "nosync"):
            is_excluded = True  # In synchronous mode, Patroni promotes only a synchronous standby.
            result.record_behavior_difference(
                msg(
                    "import_patroni.nosync_node",
                    "{node} has the tag nosync, so it does not take over automatically, but commits may wait for it",
                    node=node["name"],
                )
            )
        if is_excluded:
            node["takeover"], priority = "Manual", 0
        if "=" not in argument and (has_priorities or is_excluded):
            node["priority"] = max(0, min(priority, 1000))
    return nodes


def _translate_rest_api(
    result: ImportResult, local: Settings, tags: _Tags, *, knows_all_members: bool
) -> dict[str, Any]:
    """Return ``spec.patroniChecks``, so that a load balancer can keep its health checks, or nothing."""
    host, _, port = local.text("restapi", "listen").rpartition(":")
    host = {"localhost": "127.0.0.1"}.get(host, host.strip("[]"))
    files = {field: local.text("restapi", key) for key, field in _TLS_FIELDS.items()}
    if local.text("restapi", "verify_client") != "required":  # Otherwise a health check needs no certificate.
        files["clientCaFile"] = ""
    files = {field: path for field, path in files.items() if path and files["certificateFile"]}
    is_valid = re.fullmatch(r"[0-9]{1,5}", port) and 0 < int(port) < 65536
    if not is_valid or any(map(string_formats.check_absolute_path, files.values())):
        if local.has("restapi") and not knows_all_members:
            result.record_behavior_difference(
                msg(
                    "import_patroni.no_checks",
                    "to keep /primary and /replica for a load balancer, set spec.patroniChecks",
                )
            )
        return {}
    for key in ("listen", *(key for key, field in _TLS_FIELDS.items() if field in files)):
        local.pop("restapi", key)
    checks: dict[str, Any] = {"port": int(port), **files}
    if host in ("127.0.0.1", "::1"):
        checks["addresses"] = [host]
    elif host not in ("", "*", "0", "0.0.0.0", "::") and not knows_all_members:  # noqa: S104
        result.record_behavior_difference(
            msg(
                "import_patroni.checks_on_all_addresses",
                "the health checks answer on every address of a node; limit them with spec.patroniChecks.addresses",
            )
        )
    if excluded := [node for node, entry in tags.items() if _has_tag(entry, "noloadbalance")]:
        checks["noLoadBalance"] = excluded
    return checks


def _translate_stop_timeout(result: ImportResult, shared: Settings) -> dict[str, Any]:
    for key in ("primary_stop_timeout", "master_stop_timeout"):
        value = shared.text(key)
        # Patroni applies the timeout only in synchronous mode.
        if re.fullmatch(r"\d{1,4}", value) and 0 < int(value) <= _MAX_STOP_SECONDS and _is_synchronous(shared):
            shared.pop(key)
            return {"failover": {"stopTimeout": f"{int(value)}s"}}
        reason = msg("import_patroni.stop_timeout", "hasys allows 2m for a stop; see spec.failover.stopTimeout")
        report(result, shared, (key,), reason)
    return {}


def _is_synchronous(shared: Settings) -> bool:
    return shared.text("synchronous_mode").lower() in (*_TRUE, "quorum")


def _translate_replication(result: ImportResult, local: Settings, shared: Settings) -> dict[str, str]:
    parameters = {
        key[2].lower(): settings.text(*key)
        for settings in (shared, local)
        for key in settings
        if key[:2] == ("postgresql", "parameters") and len(key) == 3
    }
    for warning in find_warnings(parameters, ()):
        result.record_behavior_difference(warning)
    for key, allowed in (("synchronous_mode", ("quorum",)), ("synchronous_mode_strict", ())):
        if (setting := shared.get(key)) and shared.text(key).lower() not in (*_TRUE, *_FALSE, *allowed):
            raise Refused(
                msg(
                    "import_patroni.invalid_mode",
                    "{location} is neither on nor off, so the replication mode is unknown; correct it",
                    location=shared.locate([setting]),
                )
            )
    is_synchronous, is_quorum = _is_synchronous(shared), shared.text("synchronous_mode").lower() == "quorum"
    shared.pop("synchronous_mode")
    if not is_synchronous:
        for key in ("synchronous_mode_strict", "synchronous_node_count"):
            report(result, shared, (key,), msg("import_patroni.needs_sync", "has no effect without synchronous_mode"))
        if parameters.get("synchronous_standby_names"):
            result.record_behavior_difference(
                msg(
                    "import_patroni.manual_sync",
                    "hasys replaces synchronous_standby_names; commits still wait, for one standby of the group",
                )
            )
            return {"replication": "Synchronous", "alone": "Wait"}
        result.record_behavior_difference(
            msg(
                "import_patroni.asynchronous",
                "replication stays asynchronous, so a failover can lose the commits of up to 10s (spec.maxLag); to "
                "lose none, set spec.replication: Synchronous",
            )
        )
        return {"replication": "Asynchronous"}
    is_strict = shared.text("synchronous_mode_strict").lower() in _TRUE
    shared.pop("synchronous_mode_strict")
    if is_quorum:
        result.record_behavior_difference(
            msg(
                "import_patroni.quorum",
                "commits wait for a majority of the servers, and not for synchronous_node_count standbys",
            )
        )
    elif shared.text("synchronous_node_count") not in ("", "1"):
        result.record_behavior_difference(
            msg(
                "import_patroni.node_count",
                "commits wait for only one standby, and not for synchronous_node_count; with spec.replication: Quorum, "
                "they wait for a majority of the servers",
            )
        )
    shared.pop("synchronous_node_count")
    return {"replication": "Quorum" if is_quorum else "Synchronous", "alone": "Wait" if is_strict else "GoOn"}


class _Scripts:
    """Translates the scripts that Patroni calls into Command resources."""

    def __init__(self, result: ImportResult, local: Settings, shared: Settings, group: str) -> None:
        self._result, self._local, self._shared, self._group = result, local, shared, group

    def add_pre_promote(self) -> str:
        """Add the Command that must succeed before a promotion, and return its name or ""."""
        if not (command := self._pop_command("pre_promote")):
            return ""
        return self._add("pre-promote", {"run": self._script(command)})

    def add_callbacks(self, database: str, scope: str, primary_role: str) -> None:
        """Add the Commands that run after a change of the role and before a stop."""
        common = {"after": [database], "onStartFailure": "Continue"}
        if command := self._pop_command("callbacks", "on_role_change"):
            run, standby = ([*command, "on_role_change", role, scope] for role in (primary_role, "replica"))
            self._add("on-role-change", {"run": self._script(run), "standby": self._script(standby), **common})
            self._result.record_behavior_difference(
                msg(
                    "import_patroni.role_callback",
                    "on_role_change gets the role {role} whenever the group starts, and replica after a boot, a stop "
                    "or a fence; the next primary does not wait for the latter, so use a VirtualIP for an address",
                    role=primary_role,
                )
            )
        if command := self._pop_command("before_stop"):
            self._add("before-stop", {"run": {"command": ["true"]}, "undo": self._script(command), **common})

    def _add(self, name: str, spec: Mapping[str, Any]) -> str:
        self._result.record_behavior_difference(
            msg(
                "import_patroni.scripts",
                "scripts run as the user postgres with a timeout of 60s, and at every start or stop of the group",
            )
        )
        return self._result.add_object("Command", name, spec, self._group)

    @staticmethod
    def _script(command: Sequence[str]) -> dict[str, Any]:
        return {"command": list(command), "user": "postgres"}

    def _pop_command(self, *key: str) -> list[str]:
        """Return the arguments of a script. A section of patroni.yml replaces that of the dynamic configuration."""
        settings = self._local if self._local.has("postgresql", key[0]) else self._shared
        setting = settings.get("postgresql", *key)
        if setting is None:
            return []
        try:
            command = shlex.split(setting.value or "")
        except ValueError:
            command = []
        is_usable = command and len(command) < 200 and all(word.isprintable() for word in command)
        if is_usable and not any(_SECRET_ARGUMENT.search(word) for word in (*command[1:], *command[0].split("=")[:-1])):
            settings.pop("postgresql", *key)
            return command
        if key == ("pre_promote",):  # Such a script usually fences the old primary, so it must not get lost.
            raise Refused(
                msg(
                    "import_patroni.pre_promote",
                    "{location} is not a valid command or may contain a password; move it into a script",
                    location=settings.locate([setting]),
                )
            )
        reason = msg("import_patroni.invalid_command", "not a valid command, or it may contain a password")
        report(self._result, settings, ("postgresql", *key), reason)
        return []
