"""The check of ``hasys doctor`` that this node could update the names of its groups after a failover."""

from collections.abc import Iterator

import anyio

from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from hasys.reconciler.cluster import persistent_object_cache
from hasys.resources.dns_name.driver import preflight_error
from hasys.resources.netbios_name.client import check_server
from hasys.v1 import objects_pb2 as pb


def check_dns_names(config: NodeConfig) -> Iterator[Finding]:
    """Check that this node could update the DNS and NetBIOS names of its groups after a failover.

    Yield a finding for each name, according to the agent's disk cache.
    """
    objects = persistent_object_cache.read_objects(config)
    own_groups = {
        obj.group.metadata.name
        for obj in objects
        if obj.HasField("group") and any(node.name == config.name for node in obj.group.spec.nodes)
    }
    for obj in objects:
        if obj.HasField("netbios_name") and obj.netbios_name.metadata.group in own_groups:
            yield from _check_wins_servers(obj.netbios_name.spec)
        if obj.HasField("dns_name") and obj.dns_name.metadata.group in own_groups and obj.dns_name.spec.servers:
            spec = obj.dns_name.spec
            problem = anyio.run(preflight_error, spec)
            fix = (
                msg(
                    "doctor.fix_dns",
                    "fix this before the group fails over to this node; see 'hasys help dns-names'",
                )
                if problem
                else ""
            )
            yield Finding(
                WARN if problem else GOOD,
                msg("doctor.check_dns_name", t"name {spec.name}"),
                problem or msg("doctor.dns_server_responds", "the name server responds"),
                fix,
            )


def _check_wins_servers(spec: pb.NetbiosNameSpec) -> Iterator[Finding]:
    fix = msg(
        "doctor.fix_netbios", "fix this before the group fails over to this node; see 'hasys help web-and-file-servers'"
    )
    for server in spec.wins_servers:
        problem = anyio.run(check_server, server, spec.name.upper())
        yield Finding(
            WARN if problem else GOOD,
            msg("doctor.check_dns_name", "name {name}", name=spec.name.upper()),
            problem or msg("doctor.wins_server_responds", t"the WINS server {server} responds"),
            fix if problem else "",
        )
