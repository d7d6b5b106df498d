"""Check that the files which identify a member agree with each other.

A flipped bit in a secret, a name or the cluster ID leaves a valid file. A leader with such a file would reject every
keep-alive, and each of two nodes would take the other for dead.
"""

from pathlib import Path

from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.model.lease_secrets import derive_key, parse_secret
from hasys.util.certificate_validity import ORGANIZATION, read_attribute
from hasys.util.files import read_or_empty


def check_identity(config: NodeConfig) -> None:
    """Raise ``ConfigRefused`` unless the name, the cluster ID and the secrets of a member with a store fit together."""
    try:
        key = derive_key(parse_secret(read_or_empty(config.lease_secret)), config.name)
        is_consistent = key == parse_secret(read_or_empty(config.node_secret))
    except Refused:
        is_consistent = False
    if not is_consistent:
        raise _mismatch(config.path, config.lease_secret, config.node_secret)
    try:
        prefix, _, cluster_id = read_attribute(config.certificate, ORGANIZATION).partition(":")
    except ConfigRefused:  # The processes that use the certificate report that.
        return
    if prefix == "hasys" and cluster_id != config.cluster_id:
        raise _mismatch(config.path, config.certificate)


def _mismatch(*files: Path) -> ConfigRefused:
    return ConfigRefused(
        msg(
            "lease.identity_mismatch",
            "{names}: the files do not belong to the same member, so one is damaged or missing; restore it from a "
            "backup, or replace this member",
            names=", ".join(map(str, files)),
        )
    )
