"""Decode the requests of ``hasys postgresql config``, ``reload`` and ``restart``, and encode their answers."""

from __future__ import annotations

from collections.abc import Sequence

from hasys.model.postgresql_settings import encode_page
from hasys.reconciler.replicas.postgresql.manager import ManagedReplica
from hasys.resources.postgresql.configuration import actions


async def list_settings(replica: ManagedReplica, arguments: Sequence[str]) -> str:
    """Return a page of settings. The optional argument is the name after which the page begins."""
    settings = await actions.list_settings((await replica.get_replica()).context)
    return encode_page([setting for setting in settings if not arguments or setting.name > arguments[0]])


async def change_settings(replica: ManagedReplica, arguments: Sequence[str]) -> str:
    """Take the scope ``node`` or ``all``, and then ``NAME=VALUE`` to set a parameter or ``NAME`` to reset it."""
    parts = (argument.partition("=") for argument in arguments[1:])
    changes = {name: value if separator else None for name, separator, value in parts}
    await actions.change_settings((await replica.get_replica()).context, changes, node_only=arguments[0] == "node")
    return ""


async def reload(replica: ManagedReplica, arguments: Sequence[str]) -> str:
    return (await actions.reload((await replica.get_replica()).context, replica.upstream)).to_json()


async def restart(replica: ManagedReplica, arguments: Sequence[str]) -> str:
    context = (await replica.get_replica()).context
    await actions.restart(context, replica.upstream, wait_for_limits="wait-for-limits" in arguments)
    return ""
