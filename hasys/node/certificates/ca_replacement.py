"""Replace the CA of a running cluster. See docs/development/architecture/access.md."""

import asyncio
import shlex
from collections.abc import Callable
from dataclasses import replace

from hasys.api.client import Client
from hasys.api.join.certificate_channel import REISSUE, RETIRE, SIGN, TRUST, ChannelUnavailable
from hasys.config import Member
from hasys.config.member_conversion import member_from_proto
from hasys.model.certificate_names import CA_REPLACEMENT
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node.certificates import pki
from hasys.node.certificates.issuer import Issuer, Outcome
from hasys.node.certificates.recipient import Recipient
from hasys.util.credentials import Credentials
from hasys.util.waiting import Attempts
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.tracking import track_command

COMMAND = "hasys cluster cert renew --replace-ca"
MANAGER_WAIT_SECONDS, MANAGER_POLL_SECONDS = 60.0, 2.0
PARALLEL_OBSERVERS = 8
_STAGES = {
    TRUST: msg("ca_replacement.trust", "1/4: the members trust the old and the new CA"),
    SIGN: msg("ca_replacement.sign", "2/4: the new CA signs certificates"),
    REISSUE: msg("ca_replacement.reissue", "3/4: the members have new keys and certificates"),
    RETIRE: msg("ca_replacement.retire", "4/4: the members no longer trust the old CA"),
}


class CaReplacement:
    """One run of the command, which begins a replacement or continues one."""

    def __init__(self, client: Client, issuer: Issuer, report: Callable[[str], None], *, force: bool = False) -> None:
        """With ``force``, the replacement goes on without lost members and silent managers."""
        self._client, self._issuer, self._report, self._force = client, issuer, report, force
        self._outcomes: dict[Member, Outcome] = {}
        self._absent: set[str] = set()

    async def run(self, local_member: str = "") -> None:
        """Carry out all stages. Raises ``HasysError`` or ``OSError``, after which the cluster still works."""
        directory, context = self._issuer.directory, self._client.context
        await self._check_preconditions()
        own_files = Recipient({"client": Credentials(context.ca, context.certificate, context.key)})
        remedy = f"{COMMAND} --ca {shlex.quote(str(directory.path.absolute()))}"
        async with track_command(self._client, CA_REPLACEMENT, COMMAND, remedy, expiry=pb.UnfinishedCommand.Never):
            if (new := directory.successor()) is not None:
                self._report(msg("ca_replacement.continuing", "continuing an unfinished replacement"))
            new = new or directory.current().create_successor()
            self._issuer = replace(self._issuer, successor=new)
            for stage, description in _STAGES.items():
                # The key of the new CA is stored first and marked as final last, so that a repetition finds it.
                await asyncio.to_thread(directory.advance, new.issued, min(stage, REISSUE))
                await asyncio.to_thread(self._issuer.update_local, own_files, stage)
                await self._update_members(stage, local_member)
                self._report(description)
                if stage == SIGN:
                    await self._wait_for_managers()
            await asyncio.to_thread(directory.advance, new.issued, RETIRE)
        for name in sorted(self._absent):
            self._report(
                msg(
                    "ca_replacement.left_behind",
                    "{node} was left out; when it is running again, run here: hasys cluster cert renew --member {node}",
                    node=name,
                )
            )

    async def _check_preconditions(self) -> None:
        directory, own = self._issuer.directory, pki.read_certificate(self._client.context.certificate)
        if pki.organizational_unit(own) != "admin" or not pki.is_issued_by(own, *directory.current().trusted):
            raise Refused(
                msg(
                    "ca_replacement.wrong_context",
                    t"this command needs an administrator's certificate of the CA in {directory.path}",
                )
            )
        if (lost := await self._lost_members()) and not self._force:
            raise Refused(
                msg(
                    "ca_replacement.members_lost",
                    "no response from {names}; start every member first, or add --force and later run 'hasys cluster "
                    "cert renew --member NODE' for each one that was left out",
                    names=", ".join(sorted(lost)),
                )
            )

    async def _lost_members(self) -> set[str]:
        """Return the members that may be left out. Raises ``Refused`` if a member is absent that may not.

        A member of the old CA cannot follow what the cluster decides without it. It must therefore be unable to
        serve by itself, unlike another site, the peer of a pair, or the members that a survivor has left behind.
        """
        states = {member_from_proto(view.name, view): view.state for view in (await self._client.members()).members}
        absent = {member.name for member, state in states.items() if state in ("Silent", "Joining")}
        lost = {member.name for member, state in states.items() if state == "Silent" and member.is_voter}
        if required := absent - lost if 2 * len(lost) < sum(member.is_voter for member in states) else absent:
            raise Refused(
                msg(
                    "ca_replacement.members_required",
                    "the CA cannot be replaced without {names}, which could later serve apart from the cluster; start "
                    "or replace these members first",
                    names=", ".join(sorted(required)),
                )
            )
        observers = {member.name for member in states if not member.has_store}
        return lost | observers & {node.name for node in (await self._client.status()).nodes if node.state == "Lost"}

    async def _update_members(self, stage: int, local_member: str) -> None:
        members = [member_from_proto(view.name, view) for view in (await self._client.members()).members]
        observers = [member for member in members if not member.has_store]
        for start in range(0, len(observers), PARALLEL_OBSERVERS):
            batch = (self._update(member, stage) for member in observers[start : start + PARALLEL_OBSERVERS])
            for error in filter(None, await asyncio.gather(*batch, return_exceptions=True)):
                raise error
        for member in sorted((m for m in members if m.has_store), key=lambda member: member.name == local_member):
            await self._update(member, stage)

    async def _update(self, member: Member, stage: int) -> None:
        if stage == SIGN and member in self._outcomes and not self._outcomes[member].has_ca_key:
            return
        try:
            self._outcomes[member] = await asyncio.to_thread(self._issuer.update_member, member, stage)
            self._absent.discard(member.name)
        except ChannelUnavailable:
            if not self._force or member.name not in await self._lost_members():
                raise
            self._absent.add(member.name)

    async def _wait_for_managers(self) -> None:
        """Wait until each manager uses the new CA. After the next stage, it could no longer verify any server."""
        waiting = {obj.manager.metadata.name for obj in (await self._client.list("Manager")).objects}
        issuers = [member for member, outcome in self._outcomes.items() if outcome.has_ca_key]
        async for _ in Attempts(MANAGER_WAIT_SECONDS if issuers else 0.0, MANAGER_POLL_SECONDS):
            for member in issuers if waiting else ():
                await self._update(member, SIGN)
                waiting.difference_update(self._outcomes[member].renewed_managers)
            if not waiting:
                return
        names = ", ".join(sorted(waiting))
        if not self._force:
            raise Refused(
                msg(
                    "ca_replacement.managers_silent",
                    "these web managers have not fetched a new certificate: {names}; start or upgrade them and repeat "
                    "the command, or add --force and enroll them again afterwards",
                    names=names,
                )
            )
        self._report(
            msg(
                "ca_replacement.managers_left_behind",
                t"enroll these web managers again with 'hasys manager invite': {names}",
            )
        )
