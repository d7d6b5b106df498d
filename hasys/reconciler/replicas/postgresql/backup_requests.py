"""Carry out the requests of ``hasys postgresql backup`` on this node's replica."""

from __future__ import annotations

import json
from collections.abc import Sequence

from hasys.model import postgresql_backup_actions as actions
from hasys.reconciler.replicas.postgresql.manager import ManagedReplica
from hasys.resources.postgresql.backup.primary import request_backup
from hasys.resources.postgresql.backup.setup_checks import check_standby, prepare_primary
from hasys.v1 import objects_pb2 as pb


async def _prepare(replica: ManagedReplica, arguments: Sequence[str]) -> str:
    context, spec = (await replica.get_replica()).context, pb.PostgreSQLBackup(**json.loads(arguments[0]))
    replace_archiving, take_over = actions.REPLACE in arguments[1:], actions.TAKE_OVER in arguments[1:]
    return json.dumps(await prepare_primary(context, spec, replace_archiving=replace_archiving, take_over=take_over))


async def _check(replica: ManagedReplica, arguments: Sequence[str]) -> str:
    context, spec = (await replica.get_replica()).context, pb.PostgreSQLBackup(**json.loads(arguments[0]))
    await check_standby(context.cluster, spec)
    return ""


async def _run(replica: ManagedReplica, arguments: Sequence[str]) -> str:
    return await request_backup((await replica.get_replica()).context, arguments[0])


HANDLERS = {actions.PREPARE: _prepare, actions.CHECK: _check, actions.RUN: _run}
