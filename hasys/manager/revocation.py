"""Cancel the scheduled operations of users whom this manager has locked, deleted or demoted.

A cluster checks its own Access objects again when an operation starts, but only the manager knows its accounts. The
cancellations are derived from the current accounts, so they survive an unreachable cluster and a restart.
"""

import asyncio
import logging
import time
from collections.abc import Iterable
from contextlib import suppress

from hasys.api.client.caller_certificate_identity import MANAGER
from hasys.api.schema.errors import Denied
from hasys.api.schema.user_roles import Role, access_applies_to_user, compute_permissions
from hasys.manager.auth.accounts import AccountStore
from hasys.manager.cluster_registry import WatchedCluster
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, NotFound
from hasys.v1 import objects_pb2 as pb

log = logging.getLogger("hasys.manager")

POLL_SECONDS = 1.0
RECHECK_SECONDS = 60.0
"""How often scheduled operations are checked although neither they nor the accounts have changed."""
TIMEOUT_SECONDS = 5.0
"""The time limit for one cluster. An administrator who locks a user waits for it."""


class ScheduleRevoker:
    """Compares the scheduled operations of each cluster with the accounts of their authors."""

    def __init__(self, accounts: AccountStore, clusters: Iterable[WatchedCluster]) -> None:
        self._accounts = accounts
        self._clusters = clusters
        self._checked: dict[str, object] = {}
        """For each cluster, the inputs of its last complete check."""
        self._unconfirmed: set[str] = set()
        """The clusters that have had no complete check since a user lost permissions."""
        self._lock = asyncio.Lock()

    @property
    def warning(self) -> str:
        """The text that tells administrators where operations may still be scheduled, or ""."""
        names = ", ".join(cluster.name for cluster in self._clusters if cluster.id in self._unconfirmed)
        return names and msg(
            "revocation.pending",
            t"cannot reach {names} to cancel the scheduled moves of locked, deleted or demoted users; the web manager "
            t"keeps trying. On a node, 'hasys status' lists the moves and 'hasys cancel' cancels one",
        )

    async def run(self) -> None:
        while True:
            await self.check()
            await asyncio.sleep(POLL_SECONDS)

    async def check(self, *, after_revocation: bool = False) -> None:
        """Check the clusters that need it. After a revocation all do, because their status may lag."""
        async with self._lock:
            clusters = [cluster for cluster in self._clusters if cluster.manager_name]
            if after_revocation:
                self._unconfirmed.update(cluster.id for cluster in clusters)
            await asyncio.gather(*(self._check_cluster(cluster) for cluster in clusters if not cluster.error))

    async def _check_cluster(self, cluster: WatchedCluster) -> None:
        planned = {entry.operation for view in cluster.state.group_views() for entry in view.planned}
        inputs = (planned, self._accounts.revision, time.monotonic() // RECHECK_SECONDS)
        if cluster.id not in self._unconfirmed and (not planned or self._checked.get(cluster.id) == inputs):
            return
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                await self._cancel_revoked(cluster)
        except (HasysError, TimeoutError) as error:
            log.debug("cannot check the scheduled operations of %s: %s", cluster.name, error)
            return
        self._checked[cluster.id] = inputs
        self._unconfirmed.discard(cluster.id)

    async def _cancel_revoked(self, cluster: WatchedCluster) -> None:
        listed = await cluster.client.list("Operation")
        pending = [obj.operation for obj in listed.objects if obj.operation.status.state == "Pending"]
        being_cancelled = {operation.spec.cancels for operation in pending}
        for operation in pending:
            name, spec, author = operation.metadata.name, operation.spec, operation.spec.author
            if (author.role, author.name) != (MANAGER, cluster.manager_name) or name in being_cancelled:
                continue
            if reason := await self._find_revocation(cluster, spec):
                # The manager itself is only a Viewer. If the author may not cancel, the operation cannot start either.
                with suppress(Denied):
                    cancel = pb.OperationSpec(
                        type=pb.OperationSpec.Cancel, group=spec.group, cancels=name, reason=reason, internal=True
                    )
                    await cluster.client.on_behalf(author.person, author.directory_groups).create_operation(cancel)
                    action = msg(
                        "audit.schedule_revoked",
                        "cancelled {operation} in the cluster {cluster}: {reason}",
                        operation=name,
                        cluster=cluster.name,
                        reason=reason,
                    )
                    await self._accounts.audit("hasys manager", action, "")

    async def _find_revocation(self, cluster: WatchedCluster, spec: pb.OperationSpec) -> str:
        """Return why the author's account no longer allows the operation, or "" if it does."""
        try:
            user = await self._accounts.find(spec.author.person)
        except NotFound:
            return msg("revocation.deleted", "the account of {user} was deleted", user=spec.author.person)
        if user.locked:
            return msg("revocation.locked", "the account of {user} was locked", user=user.name)
        groups = cluster.directory_groups(user)
        if set(spec.author.directory_groups) <= set(groups):
            return ""
        # The watched objects are incomplete during a reconnection, which must not cancel anything.
        accesses = [obj.access for obj in (await cluster.client.list("Access")).objects]
        permissions = compute_permissions(
            (access for access in accesses if access_applies_to_user(access, user.name, groups)),
            [obj.group for obj in (await cluster.client.list("Group")).objects],
        )
        is_forced = spec.force or spec.accept_loss or spec.accept_mixture
        if permissions.role_in_group(spec.group) >= (Role.ADMINISTRATOR if is_forced else Role.OPERATOR):
            return ""
        return msg("revocation.demoted", "the account of {user} no longer has the required role", user=user.name)
