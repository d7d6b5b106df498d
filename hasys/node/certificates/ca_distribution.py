"""Find the servers that have the cluster's CA key, and copy the key from one of them to this server.

The key travels over a direct TLS connection between an administrator's certificate and its holder. It never passes
through another member or the store's log.
"""

import asyncio
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from hasys.api.client import Client, Context, load_context
from hasys.config import Member, NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.model.coded_messages import concat, join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.node.certificates.ca_directory import CaDirectory
from hasys.node.certificates.pki import CertificateAuthority
from hasys.node.creation.cluster_directory import write_ca_dir
from hasys.util.files import lock_directory, sync_directory
from hasys.v1 import api_pb2 as api

QUERY_TIMEOUT_SECONDS = 5.0
_STAGING_PREFIX = ".ca-"


@dataclass(frozen=True, slots=True)
class CaSurvey:
    """The responses of the other servers to the question whether they have the CA key."""

    holders: Sequence[Member]
    without_key: Sequence[str]
    errors: Mapping[str, str]
    """The reason why a server gave no response, by name."""

    def describe_errors(self) -> str:
        return join_texts("; ", (concat(name, ": ", error) for name, error in self.errors.items()))


def local_context(config: NodeConfig) -> Context:
    """Return the client settings that are next to the member's directory. Raises ``ConfigRefused``."""
    return load_context(config.path.parent.parent / "client")


async def survey_servers(config: NodeConfig, members: Sequence[Member] | None = None) -> CaSurvey:
    """Query each other server that may hold the CA key. Raises ``ConfigRefused`` without client settings.

    ``members`` defaults to the current members, or to those in node.yaml while the cluster has no leader.
    """
    context = local_context(config)
    if members is None:
        members = await current_members(config, context)
    others = [member for member in members if member.is_administration_server and member.name != config.name]
    holders, without_key, errors = [], [], {}
    for member, result in zip(others, await asyncio.gather(*(_query(context, m) for m in others)), strict=True):
        if isinstance(result, HasysError):
            errors[member.name] = str(result)
        elif result.present:
            holders.append(member)
        else:
            without_key.append(member.name)
    return CaSurvey(holders, without_key, errors)


async def fetch_ca(config: NodeConfig, members: Sequence[Member] | None = None) -> str:
    """Create the CA directory next to the member's directory, and return the server that supplied the key.

    Return "" if every other server reports that it has no key. Raise :class:`Refused` if this member may not hold the
    key, or if the key may be on a server that does not respond.
    """
    if not config.me.is_administration_server:
        raise Refused(
            msg(
                "ca.wrong_role",
                "{node} cannot hold the CA key; run this command on a voting server or on an observer at a remote site",
                node=config.name,
            )
        )
    survey = await survey_servers(config, members)
    if not survey.holders and survey.errors:
        raise Refused(
            msg("ca.holder_unreachable", "no reachable server has the CA key ({cause})", cause=survey.describe_errors())
        )
    if not survey.holders:
        return ""
    response = await _query(local_context(config), survey.holders[0], include_key=True)
    if isinstance(response, HasysError):
        raise response
    _store_ca(config, response.key, response.retired)
    return survey.holders[0].name


async def current_members(config: NodeConfig | None, context: Context) -> Sequence[Member]:
    """Return the cluster's members, or without a leader those in node.yaml. Raises ``HasysError`` without either."""
    try:
        async with Client(context) as client:
            return [member_from_proto(view.name, view) for view in (await client.members()).members]
    except HasysError:
        if config is None:
            raise
        return config.members


async def _query(context: Context, member: Member, *, include_key: bool = False) -> api.GetCaResponse | HasysError:
    """Return the response of one server, or the error that prevented it."""
    try:
        async with Client(replace(context, servers=member.api_endpoints, follow_leader=False)) as client:
            return await client.get_ca(member.name, include_key=include_key, timeout=QUERY_TIMEOUT_SECONDS)
    except HasysError as error:
        return error


def _store_ca(config: NodeConfig, key: bytes, retired: Sequence[bytes]) -> None:
    """Write the CA directory atomically, after checking that ``key`` belongs to this member's CA certificate."""
    cluster_dir = config.path.parent.parent
    target = cluster_dir / "ca"
    with lock_directory(cluster_dir):
        for leftover in cluster_dir.glob(f"{_STAGING_PREFIX}*"):
            shutil.rmtree(leftover, ignore_errors=True)
        staged = Path(tempfile.mkdtemp(prefix=_STAGING_PREFIX, dir=cluster_dir)) / "ca"
        try:
            write_ca_dir(staged, config.cluster, config.ca.read_bytes(), key, config.lease_secret.read_bytes())
            CertificateAuthority.load(staged)
            for pem in retired:
                CaDirectory(staged).keep_retired(pem)
            sync_directory(staged)
            if target.is_dir():  # Only the key was moved away. It comes last, because it marks a complete directory.
                for file in sorted(staged.iterdir(), key=lambda file: file.name == "ca.key"):
                    if not (target / file.name).exists():
                        file.rename(target / file.name)
                sync_directory(target)
            else:
                staged.rename(target)
            sync_directory(cluster_dir)
        finally:
            shutil.rmtree(staged.parent, ignore_errors=True)
