"""Run PgBouncer in front of the local database without hasys. The functions block.

A redirection of its port would not do, because a pooler admits many more clients than the server.
"""

import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from hasys.api.schema.kinds.pooler import port_of
from hasys.api.schema.virtual_ip_interfaces import applies_to_node
from hasys.config import NodeConfig
from hasys.node.standalone.units import RESTART, command_line, unit_name
from hasys.resources.pooler import access_rules
from hasys.resources.pooler.config_files import PROGRAM_TIMEOUT_SECONDS, ConfigFiles
from hasys.resources.pooler.primary_session import ROLES_QUERY, RULES_QUERY
from hasys.resources.postgresql.local_instance_discovery import PostgresCluster, find_cluster
from hasys.resources.postgresql.settings import DATABASE, ROLE
from hasys.resources.spec_defaults import address_of
from hasys.util import commands, systemd
from hasys.util.files import sync_directory
from hasys.v1 import objects_pb2 as pb


def directory_of(unit: str) -> Path:
    """Return the directory with the files of a pooler. Unlike those of the agent, they must survive a reboot."""
    return systemd.UNIT_DIR / f"{unit}.d" / "pgbouncer"


def database_unit(config: NodeConfig, pooler: pb.Pooler) -> str:
    return unit_name(config.cluster, pooler.spec.database_group, pooler.spec.database)


def _files_of(config: NodeConfig, pooler: pb.Pooler) -> ConfigFiles:
    unit = unit_name(config.cluster, pooler.metadata.group, pooler.metadata.name)
    return ConfigFiles(directory_of(unit), port_of(pooler.spec))


def _find_database(pooler: pb.Pooler, objects: Sequence[pb.Object]) -> PostgresCluster:
    specs = {(o.postgresql.metadata.group, o.postgresql.metadata.name): o.postgresql.spec for o in objects}
    return find_cluster(specs[pooler.spec.database_group, pooler.spec.database].cluster)


def render_service(config: NodeConfig, pooler: pb.Pooler, objects: Sequence[pb.Object]) -> Sequence[str]:
    """Return the section ``[Service]`` of a unit that has started once PgBouncer listens."""
    files = _files_of(config, pooler)
    wait = 'until ss -Hltn "sport = :$0" | grep -q .; do kill -0 $MAINPID || exit 1; sleep 0.1; done'
    return (
        f"User={_find_database(pooler, objects).user}",
        f"ExecStart={command_line('pgbouncer', str(files.main_file))}",
        f"ExecStartPost={command_line('sh', '-c', wait, str(files.port))}",
        "ExecReload=/bin/sh -c 'kill -HUP $MAINPID'",
        "LimitNOFILE=16384", "TimeoutStopSec=5s", *RESTART, "[Unit]", f"After={database_unit(config, pooler)}",
    )  # fmt: skip


def write_files(config: NodeConfig, pooler: pb.Pooler, objects: Sequence[pb.Object]) -> None:
    """Write the configuration, with the roles and the access rules that the running database has now."""
    files, cluster = _files_of(config, pooler), _find_database(pooler, objects)
    roles = [access_rules.Role(**role) for role in _query(cluster, ROLES_QUERY)]
    rules = _query(cluster, RULES_QUERY)
    if None in rules:  # The file has gained an error since the server started. Both keep their previous rules.
        return
    specs = (obj.virtual_ip.spec for obj in objects if obj.virtual_ip.metadata.group == pooler.metadata.group)
    virtual_ips = [address_of(spec) for spec in specs if applies_to_node(spec, config.name)]
    files.directory.parent.chmod(0o755)
    files.create(cluster.user, virtual_ips or config.me.addresses)
    files.write_server(config.me.addresses[0], cluster.port)
    files.write_users(access_rules.render_users(roles))
    files.write_rules(access_rules.render_rules([access_rules.Rule(**rule) for rule in rules], roles))
    files.write_settings({**pooler.spec.settings, "unix_socket_dir": ""})
    for path in files.directory.iterdir():
        with path.open("rb") as file:
            os.fsync(file.fileno())
    for directory in (files.directory, files.directory.parent):
        sync_directory(directory)


def _query(cluster: PostgresCluster, sql: str) -> Any:
    server = ("-h", str(cluster.socket_dir), "-p", str(cluster.port), "-U", ROLE, "-d", DATABASE)
    argv, environment = (cluster.program("psql"), "-qwXtA", *server, "-c", sql), {"PGCLIENTENCODING": "UTF8"}
    return json.loads(commands.run(argv, timeout=PROGRAM_TIMEOUT_SECONDS, environment=environment).stdout)
