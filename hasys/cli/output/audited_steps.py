"""Describe in words the node steps that carry out a person's command, for ``hasys events --history``."""

import shlex
from collections.abc import Callable, Mapping
from typing import Any

from hasys.api.schema.node_steps import (
    backup_steps,
    job_steps,
    kit_steps,
    postgresql_steps,
    restore_steps,
    schedule_steps,
    settings_steps,
    volume_steps,
)
from hasys.api.schema.node_steps.base import NodeStep, parse_command
from hasys.api.schema.prose_fields import get_prose
from hasys.model.coded_messages import join_texts, msg, restore_codes
from hasys.v1 import objects_pb2 as pb


def _change_database(group: str, name: str, changes: Mapping[str, str | None], **_: object) -> str:
    words = shlex.join(settings_steps.to_words(changes))
    return msg("step.database_settings", "change the settings of {name}: {words}", name=f"{group}/{name}", words=words)


DESCRIPTIONS: Mapping[NodeStep[..., Any], Callable[..., str]] = {
    postgresql_steps.change_settings: _change_database,
    postgresql_steps.repair_settings: _change_database,
    postgresql_steps.reload: lambda group, name: msg(
        "step.database_reload", "reload the configuration of {name}", name=f"{group}/{name}"
    ),
    postgresql_steps.restart: lambda group, name, **_: msg(
        "step.database_restart", "restart the database {name}", name=f"{group}/{name}"
    ),
    postgresql_steps.backup_run: lambda group, name, **_: msg(
        "step.database_backup", "back up the database {name}", name=f"{group}/{name}"
    ),
    postgresql_steps.restore_commit: lambda group, name, **_: msg(
        "step.database_restore", "restore the database {name}", name=f"{group}/{name}"
    ),
    restore_steps.arm: lambda group, **_: msg("step.restore", t"restore the data of {group}"),
    restore_steps.restore_files: lambda group, paths, **_: msg(
        "step.restore_files", "restore files of {group}: {paths}", group=group, paths=shlex.join(paths)
    ),
    backup_steps.back_up: lambda group: msg("step.backup", t"back up the data of {group}"),
    backup_steps.check_repository: lambda group: msg("step.backup_check", t"check the backups of {group}"),
    job_steps.start: lambda command, **_: msg("step.job_start", "start '{command}'", command=shlex.join(command)),
    job_steps.cancel: lambda **_: msg("step.job_cancel", "cancel the command that was started"),
    kit_steps.repair: lambda group, **_: msg(
        "step.software_repair", t"restore the settings and program files of {group}"
    ),
    schedule_steps.repeat: lambda group, job, **_: msg(
        "step.job_repeat", "run the scheduled job {name} of {group}", name=job, group=group
    ),
    settings_steps.change: lambda words: msg(
        "step.node_settings", "change the node's settings: {words}", words=shlex.join(words)
    ),
    volume_steps.discard: lambda resource: msg(
        "step.volume_discard", "overwrite the replica of the volume {name} with the other node's data", name=resource
    ),
    volume_steps.renew: lambda resource, **_: msg(
        "step.volume_resync", "resync the blocks of the volume {name} that differ", name=resource
    ),
    volume_steps.grow: lambda resource, **_: msg("step.volume_grow", "grow the volume {name}", name=resource),
    volume_steps.unmake: lambda name, **_: msg("step.volume_remove", t"remove the replica of the volume {name}"),
}
"""The function that describes each step. It takes the step's arguments by name."""


def describe_operation(operation: pb.Operation) -> str:
    """Return the message of an operation. That of a node step quotes its command, so it is replaced with words."""
    spec, status = operation.spec, operation.status
    message: str = get_prose(status, "message")
    call = parse_command(spec.command)
    if call is not None and call.step in DESCRIPTIONS:
        description = DESCRIPTIONS[call.step](**call.arguments)
        if call.arguments.get("dry_run"):
            description = msg("step.dry_run", "{message} (dry run)", message=description)
    elif spec.internal and spec.command:  # Another version has sent other arguments.
        description = msg("step.unknown", "a step of a hasys command")
    else:
        return message
    if status.state != "Failed":
        return description
    has_timed_out = status.duration.seconds >= spec.timeout.seconds  # The message of a refusal quotes no command.
    cause = msg("step.no_result", "no result was reported") if has_timed_out else message
    return join_texts(": ", filter(None, (description, restore_codes(status.run.outcome, status.run.codes) or cause)))
