"""The status lines about the configuration of a PostgreSQL database."""

from collections.abc import Iterator

from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import msg
from hasys.v1 import api_pb2 as api


def describe_configuration(name: str, database: api.DatabaseView) -> Iterator[str]:
    """Say whether the servers have the same configuration, followed by everything that needs attention."""
    reports = {r.node: r.details.config for r in database.replicas if r.details.HasField("config")}
    if (primary := reports.get(database.primary)) is not None:
        behind = [r.node for r in database.replicas if r.details.config.revision != primary.revision]
        if not primary.shared:
            yield msg("database_config.per_node", "Configuration: separate on each server")
        elif behind or not primary.revision:
            yield msg(
                "database_config.behind",
                "Configuration: shared, but not confirmed on {nodes}",
                nodes=", ".join(behind) or database.primary,
            )
        else:
            yield msg("database_config.shared", "Configuration: shared")
    yield from describe_configuration_problems(name, database)


def describe_configuration_problems(name: str, database: api.DatabaseView) -> Iterator[str]:
    """Yield the errors, pending restarts and warnings of the database ``name``. A line names all affected nodes."""
    errors: dict[str, list[str]] = {}
    pending: dict[str, list[str]] = {}
    warnings: dict[str, list[str]] = {}
    for replica in database.replicas:
        config = replica.details.config
        if config.error:
            errors.setdefault(get_prose(config, "error"), []).append(replica.node)
        if config.pending_restart:
            pending.setdefault(", ".join(config.pending_restart), []).append(replica.node)
        for warning in get_prose(config, "warnings"):
            warnings.setdefault(warning, []).append(replica.node)
    for text, nodes in errors.items():
        yield msg(
            "database_config.error", "Configuration error on {nodes}: {cause}", nodes=", ".join(nodes), cause=text
        )
    for text, nodes in pending.items():
        yield msg(
            "database_config.pending",
            "Pending restart on {nodes}: {names}; apply it with 'hasys postgresql restart {name}'",
            name=name,
            nodes=", ".join(nodes),
            names=text,
        )
    for text, nodes in warnings.items():
        yield msg("database_config.warning", "Warning on {nodes}: {cause}", nodes=", ".join(nodes), cause=text)
