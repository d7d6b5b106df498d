"""Get this member's certificates renewed, with the local CA key or by another server."""

from collections.abc import Callable, Sequence
from contextlib import suppress

from hasys.api.join import certificate_channel as channel
from hasys.config import Member, NodeConfig
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.node.certificates.ca_directory import CaDirectory
from hasys.node.certificates.issuer import Issuer
from hasys.node.certificates.recipient import Recipient
from hasys.node.certificates.renewal import find_local_ca, is_renewal_due
from hasys.util.certificate_validity import RENEWAL_SECONDS
from hasys.util.tls import tls_context


def renew_own_certificates(config: NodeConfig, list_members: Callable[[], Sequence[Member]]) -> None:
    """Try each source until nothing is due. Raises ``Refused`` with the reasons otherwise.

    ``list_members`` is used if no store in node.yaml responds.
    """
    errors, recipient = [], Recipient.of_member(config)
    if (ca_dir := find_local_ca(config)) is not None:
        try:
            Issuer(CaDirectory(ca_dir)).update_local(recipient)
        except (HasysError, OSError, ValueError) as error:
            errors.append(str(error))
        if not is_renewal_due(config):
            return
    others = (m for m in _query_stores(config) or list_members() if m.has_store and m.name != config.name)
    for member in sorted(others, key=lambda member: not member.is_administration_server):
        try:
            _call(config, member, channel.RenewalRequest())
        except (HasysError, OSError) as error:
            errors.append(str(error))
            continue
        if not is_renewal_due(config):
            return
        if recipient.credentials["node"].seconds_left() < RENEWAL_SECONDS:
            errors.append(
                msg("certificate_renewal.not_due", "{node} finds no renewal due; compare the clocks", node=member.name)
            )
    raise Refused(join_texts("; ", errors) or msg("certificate_renewal.no_issuer", "no server has renewed it"))


def _query_stores(config: NodeConfig) -> Sequence[Member]:
    """Return the present stores. Unlike the API, this needs neither a leader nor a valid certificate."""
    for member in sorted(config.store_members, key=lambda member: member.name != config.name):
        with suppress(HasysError, OSError):
            return [contact.to_member() for contact in _call(config, member, channel.StoresRequest()).stores]
    return ()


def _call(config: NodeConfig, member: Member, request: object) -> channel.Reply:
    context = tls_context(config.ca, config.certificate, config.key, server=False)
    return channel.call(member, config.cluster_id, context, request)
