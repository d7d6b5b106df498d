"""Decide whether a Patroni cluster can be adopted, and what that changes. The module does no I/O."""

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

from hasys.features.migration.adoption.patroni.installation import is_on, lookup
from hasys.features.migration.adoption.patroni.rest_api import WILDCARD_HOSTS, split_address
from hasys.features.migration.adoption.patroni.vip_manager import VipManager
from hasys.features.migration.importing.patroni.server_checks import delayed_standby_message, encrypted_key_message
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.resources.postgresql.handover import pin
from hasys.resources.postgresql.handover.state import Handover
from hasys.resources.postgresql.slots.slot import ARCHIVE_SLOT, MEMBER_PREFIX

DEFAULT_MAX_LAG = 1 << 20
"""Patroni's default for ``maximum_lag_on_failover``, in bytes."""
FORCED_SETTINGS = {
    "ssl": "on", "restart_after_crash": "off", "fsync": "on", "full_page_writes": "on",
    "archive_cleanup_command": "", "recovery_end_command": "", "promote_trigger_file": "",
    "recovery_init_sync_method": "syncfs", "wal_receiver_timeout": "5000", "wal_receiver_status_interval": "1",
    "wal_retrieve_retry_interval": "200",
}  # fmt: skip
"""The values that hasys applies by a reload, as ``postgres -C`` prints them."""
_UNITS = {"wal_receiver_timeout": "ms", "wal_receiver_status_interval": "s", "wal_retrieve_retry_interval": "ms"}
_KNOWN_TAGS = ("nofailover", "failover_priority", "noloadbalance", "clonefrom", "replicatefrom", "nostream")


@dataclass(frozen=True, slots=True)
class Member:
    """A member of the Patroni cluster."""

    name: str
    node: str
    """The hasys node on the same machine, or "" if there is none."""
    api_url: str
    addresses: tuple[str, ...] = ()
    """The addresses to which the host of ``api_url`` resolves."""
    port: int = 5432
    is_leader: bool = False
    is_replicating: bool = True
    """Whether the server runs and, unless it is the leader, streams from the leader."""
    lag: int = 0
    tags: Mapping[str, Any] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class LiveCluster:
    """The state of a running Patroni cluster."""

    config: Mapping[str, Any]
    """The configuration of the member on this node."""
    dynamic: Mapping[str, Any]
    members: Sequence[Member]
    has_scheduled_switchover: bool = False

    def postgresql_setting(self, *path: str) -> Any:
        return postgresql_setting(self.config, self.dynamic, *path)


def postgresql_setting(config: Mapping[str, Any], dynamic: Mapping[str, Any], *path: str) -> Any:
    """Return a value of the ``postgresql`` section, in which the local configuration overrides the dynamic one."""
    local = lookup(config, "postgresql", *path)
    return lookup(dynamic, "postgresql", *path) if local is None else local


def find_obstacles(cluster: LiveCluster) -> Iterator[str]:
    """Yield the reasons why the cluster cannot be taken over in place."""
    if is_on(cluster.dynamic.get("pause")):
        yield msg("adopt_patroni.paused", "Patroni is paused; finish that work, and run 'patronictl resume'")
    if not cluster.dynamic.keys() - {"pause"}:  # The leader replaces an empty configuration with the previous one.
        yield msg(
            "adopt_patroni.empty_config",
            "Patroni's dynamic configuration is empty, so it could never be resumed; run "
            "'patronictl edit-config --set ttl=30'",
        )
    if cluster.has_scheduled_switchover:
        yield msg("adopt_patroni.scheduled", "a switchover is scheduled; cancel it with 'patronictl flush'")
    if not any(member.is_leader for member in cluster.members):
        yield msg("adopt_patroni.no_leader", "Patroni has no leader; wait until 'patronictl list' shows one")
    if (
        len({member.port for member in cluster.members}) > 1
        or len({urlsplit(m.api_url).port for m in cluster.members}) > 1
    ):
        yield msg("adopt_patroni.ports_differ", "the members use different ports; give all of them the same ones")
    for member in cluster.members:
        yield from _find_member_obstacles(cluster, member)
    if callbacks := cluster.postgresql_setting("callbacks"):
        yield msg(
            "adopt_patroni.callbacks",
            "hasys cannot take over what the callbacks {names} have done; remove them from Patroni, and add a "
            "Command or a VirtualIP to the group after the adoption",
            names=", ".join(sorted(callbacks)),
        )
    if str(lookup(cluster.config, "watchdog", "mode")).lower() in ("require", "required"):
        yield msg(
            "adopt_patroni.watchdog",
            "Patroni requires a watchdog, which only one program can hold; set watchdog.mode to off in Patroni, and "
            "give the device to hasys (see 'hasys help platforms')",
        )
    if lookup(cluster.config, "restapi", "keyfile_password"):
        yield encrypted_key_message()
    named = pin.parse_names(str(cluster.postgresql_setting("parameters", "synchronous_standby_names") or ""))
    if foreign := {name.lower() for name in named.names} - {"*", *(member.name.lower() for member in cluster.members)}:
        yield msg(
            "adopt_patroni.foreign_standby",
            "commits can wait for {names}, which Patroni does not manage; remove that from synchronous_standby_names",
            names=", ".join(sorted(foreign)),
        )
    if cluster.postgresql_setting("recovery_conf", "recovery_min_apply_delay"):
        yield delayed_standby_message()


def _find_member_obstacles(cluster: LiveCluster, member: Member) -> Iterator[str]:
    limit = cluster.dynamic.get("maximum_lag_on_failover")
    if not member.node:
        yield msg(
            "adopt_patroni.not_a_node",
            t"member {member.name} does not run on a hasys node; add its server to the cluster as a node, or stop it",
        )
    elif member is not next(other for other in cluster.members if other.node == member.node):
        yield msg("adopt_patroni.two_members", t"{member.node} runs two members; stop one of them")
    if member.tags.get("replicatefrom") or is_on(member.tags.get("nostream")):
        yield msg(
            "adopt_patroni.cascading",
            t"member {member.name} has the tag replicatefrom or nostream, but every standby of hasys streams from the "
            t"primary; remove the tag",
        )
    elif not member.is_replicating:
        yield msg(
            "adopt_patroni.not_streaming",
            t"member {member.name} is not running or not streaming from the leader; repair it with Patroni first",
        )
    elif member.lag > max(limit if isinstance(limit, int) else 0, DEFAULT_MAX_LAG):
        yield msg(
            "adopt_patroni.lagging",
            "member {name} is {size} behind the leader; wait until it has caught up",
            name=member.name,
            size=format_bytes(member.lag),
        )


def build_checks_spec(cluster: LiveCluster) -> dict[str, Any]:
    """Return ``spec.patroniChecks`` for an endpoint like Patroni's."""
    host, port = split_address(lookup(cluster.config, "restapi", "listen"))
    addresses = [] if host in WILDCARD_HOSTS else [address for m in cluster.members for address in m.addresses]
    spec = {
        "port": port,
        "addresses": list(dict.fromkeys(addresses)),
        **tls_files(cluster.config),
        "noLoadBalance": [member.node for member in cluster.members if is_on(member.tags.get("noloadbalance"))],
    }
    return {name: value for name, value in spec.items() if value}


def tls_files(config: Mapping[str, Any]) -> dict[str, str]:
    """Return the fields of ``spec.patroniChecks`` that name files. They are empty without TLS."""
    api = lookup(config, "restapi") if lookup(config, "restapi", "certfile") else {}
    ca_file = api.get("cafile") if str(api.get("verify_client")).lower() == "required" else ""
    return {
        "certificateFile": api.get("certfile") or "",
        "keyFile": api.get("keyfile") or "",
        "clientCaFile": ca_file or "",
    }


def build_handover(config: Mapping[str, Any], dynamic: Mapping[str, Any], names: Mapping[str, str]) -> Handover:
    """Return what a replica must know about Patroni. ``names`` has the member name of each node."""
    use_slots = postgresql_setting(config, dynamic, "use_slots")
    slots = {node: _slot_name(name) for node, name in names.items()} if use_slots is None or is_on(use_slots) else {}
    is_manual = bool(postgresql_setting(config, dynamic, "parameters", "synchronous_standby_names"))
    return Handover(
        is_synchronous=is_on(dynamic.get("synchronous_mode")) or is_manual,
        member_names=dict(names),
        member_slots=slots,
        permanent_slots=sorted(set(dynamic.get("slots") or ()) - set(slots.values())),
    )


def find_unknown_slots(is_logical: Mapping[str, bool], dynamic: Mapping[str, Any], members: Iterable[str]) -> list[str]:
    """Return the user's slots that Patroni would drop. ``is_logical`` has an entry for each slot of the primary."""
    known = {ARCHIVE_SLOT, *(dynamic.get("slots") or ()), *map(_slot_name, members)}

    def is_ignored(name: str) -> bool:
        kind = "logical" if is_logical[name] else "physical"
        matchers = dynamic.get("ignore_slots") or ()
        return any(lookup(m, "name") in (None, name) and lookup(m, "type") in (None, kind) for m in matchers)

    return sorted(
        name for name in is_logical.keys() - known if not (name.startswith(MEMBER_PREFIX) or is_ignored(name))
    )


def _slot_name(member: str) -> str:
    """Return the name that Patroni gives to the slot of a member."""
    return re.sub(r"[^a-z0-9_]", lambda c: "_" if c[0] in "-." else f"u{ord(c[0]):04d}", member.lower())[:63]


def describe_changes(
    cluster: LiveCluster, unit: str, managers: Sequence[VipManager], values: Mapping[str, str]
) -> Iterator[str]:
    """Yield every change that the adoption makes. ``values`` are the settings in the files of this node's server."""
    yield msg(
        "adopt_patroni.change_units",
        "Patroni is paused, and {units} is stopped and kept from starting; PostgreSQL keeps running",
        units=", ".join((unit, *(manager.unit for manager in managers))),
    )
    yield msg(
        "adopt_patroni.change_checks",
        "hasys answers the health checks on port {port}; the rest of the REST API ends",
        port=split_address(lookup(cluster.config, "restapi", "listen"))[1],
    )
    yield msg(
        "adopt_patroni.change_role",
        "the superuser hasys is created, with rules for it at the top of pg_hba.conf and pg_ident.conf",
    )
    yield msg(
        "adopt_patroni.change_streams",
        "each standby reconnects once, as the role hasys and with the name of its node as application_name",
    )
    yield msg(
        "adopt_patroni.change_config",
        "postgresql.conf includes a file of hasys, which replaces Patroni's lines for synchronous_standby_names, "
        "primary_conninfo, primary_slot_name and the recovery target",
    )
    names = {member.node: member.name for member in cluster.members}
    if slots := build_handover(cluster.config, cluster.dynamic, names).member_slots:
        yield msg(
            "adopt_patroni.change_slots",
            "the member slots {names} are replaced by those of hasys; all other slots stay",
            names=", ".join(sorted(slots.values())),
        )
    for name, forced in FORCED_SETTINGS.items():
        if values.get(name, forced) != forced:
            old, new = (repr(value + _UNITS.get(name, "")) for value in (values[name], forced))
            yield msg("adopt_patroni.change_setting", t"{name} changes from {old} to {new}")
    if values.get("max_slot_wal_keep_size") == "-1":
        yield msg(
            "adopt_patroni.change_slot_limit",
            "after the next restart, a slot may retain three quarters of the WAL disk, unless you set "
            "max_slot_wal_keep_size",
        )
    if int(values.get("max_wal_senders", 10)) < 5:
        yield msg("adopt_patroni.change_senders", "max_wal_senders changes to 10 at the next restart")
    for member in cluster.members:
        if tags := sorted(set(member.tags) - set(_KNOWN_TAGS)):
            yield msg(
                "adopt_patroni.change_tags",
                "the tags {tags} of {name} no longer have an effect",
                tags=", ".join(tags),
                name=member.name,
            )


@dataclass(frozen=True, slots=True)
class StepSettings:
    """What the steps need to know about the cluster."""

    unit: str
    config_path: str
    names: Mapping[str, str]
    """The member name of each node."""
    api_urls: Mapping[str, str]
    vip_units: Sequence[str]

    def to_map(self) -> dict[str, str]:
        return {
            "unit": self.unit,
            "config": self.config_path,
            "members": json.dumps(self.names),
            "apiUrls": json.dumps(self.api_urls),
            "vipUnits": " ".join(self.vip_units),
        }

    @classmethod
    def from_map(cls, stored: Mapping[str, str]) -> StepSettings:
        names, urls = json.loads(stored["members"]), json.loads(stored["apiUrls"])
        return cls(stored["unit"], stored.get("config", ""), names, urls, stored.get("vipUnits", "").split())
