"""The keys, certificates and settings of a member, a client and the CA, which people may edit and replace."""

import base64
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

from hasys.api.client.context import load_context
from hasys.api.client.tls import TlsIdentity
from hasys.config import Member
from hasys.config.identity import check_identity
from hasys.config.node_yaml_parser import load
from hasys.node.certificates import pki
from hasys.node.creation import cluster_directory
from hasys.store.log.connections import TlsContexts
from tests.support.damage import Outcome, Specimen, StoredFile, is_refused, outcomes

_CLUSTER_ID = "0123456789abcdef"
_MEMBERS = tuple(Member(f"n{number}", "Voter", (f"192.0.2.{number}",), 1, 2, 3) for number in (1, 2))


def _start_member(root: Path) -> None:
    check_identity(config := load(root / "n1"))
    TlsContexts.load(config)
    assert (config.name, config.cluster_id, config.data_dir) == ("n1", _CLUSTER_ID, root.resolve() / "n1/data")


def _start_client(root: Path) -> None:
    context = load_context(root / "client")
    TlsIdentity(context.ca, context.certificate, context.key)


_READERS: dict[str, Callable[[Path], object]] = {
    "n1": _start_member,
    "client": _start_client,
    "ca": lambda root: pki.CertificateAuthority.load(root / "ca"),
}


def _decode_pem(content: bytes) -> bytes:
    with suppress(ValueError):
        return base64.b64decode(b"".join(content.splitlines()[1:-1]))
    return b""


def _prepare(name: str, root: Path) -> Specimen:
    """The older version is from an earlier cluster of the same name."""
    for cluster_id, directory in (("earlier", root / "earlier"), (_CLUSTER_ID, root)):
        plan = cluster_directory.ClusterPlan("shop", cluster_id, _MEMBERS, "default")
        cluster_directory.write_cluster_directories(plan, directory)
    path, older = root / name, (root / "earlier" / name).read_bytes()
    content = path.read_bytes()
    named = path.parent if path.suffix == ".yaml" else path  # A flipped file name is reported as a missing file.

    def read() -> Outcome:
        if is_refused(partial(_READERS[path.parent.name], root), named):
            return Outcome.REFUSED
        is_same = path.suffix not in (".crt", ".key") or _decode_pem(path.read_bytes()) == _decode_pem(content)
        return Outcome.UNAFFECTED if is_same else Outcome.REJECTED

    return Specimen(path, None if older == content else older, read)


_WRITERS = (
    "api/client/manager_enrollment.py:_save_server_addresses",
    "api/client/manager_enrollment.py:save",
    "config/client_server_list.py:update_file",
    "node/certificates/ca_directory.py:reissue",
    "node/certificates/remote_renewal.py:exchange_certificate",
    *(f"node/creation/cluster_directory.py:write_{kind}_dir" for kind in ("ca", "client", "member")),
    "node/membership/join.py:_prepare_for_other_witnesses",
    "node/membership/join.py:_write_staging",
    "node/membership/peer_replacement.py:_reissue_certificate",
    "node/membership/peer_replacement.py:_write_peer_addresses",
    "node/recovery/backup_keys.py:install_missing_directories",
    "node/recovery/backup_keys.py:unpack_keys",
    "node/settings/change.py:_write",
    "node/settings/change.py:change",
    "util/credentials.py:overwrite",
)
_REFUSED_IF_USED = Outcome.REFUSED | Outcome.UNAFFECTED
"""Comments, the last line break and default values decide nothing. Other valid settings count as an edit."""
_TEXT = outcomes(Outcome.REFUSED, flip=_REFUSED_IF_USED, cut=_REFUSED_IF_USED)
_PEM = outcomes(_REFUSED_IF_USED | Outcome.REJECTED, remove=Outcome.REFUSED, cut=_REFUSED_IF_USED)
"""A certificate or key that is merely different fails in the TLS handshake."""
FILES = [
    StoredFile(name, _WRITERS, partial(_prepare, name), _PEM if name.endswith((".crt", ".key")) else _TEXT)
    for name in (
        *(f"n1/{name}" for name in ("node.yaml", "node.key", "node.crt", "ca.crt", "node.secret", "lease.secret")),
        *(f"client/client.{suffix}" for suffix in ("yaml", "key")),
        "ca/ca.key",
    )
]
