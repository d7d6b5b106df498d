"""Write the directories of a new cluster: one for each member, one for the administrator and one for the CA."""

import secrets
import shutil
import tempfile
from collections.abc import Mapping, Sequence
from pathlib import Path

import yaml

from hasys.config import SMALL_CLUSTER_MEMBERS, Member
from hasys.lease.wire import derive_key
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.model.timing import PROFILES, format_seconds, timing_settings
from hasys.node.certificates.pki import CertificateAuthority, IssuedCertificate
from hasys.node.creation.arbiter_setting import write_arbiter_files
from hasys.node.creation.init_validation import ClusterPlan, api_endpoints
from hasys.util.files import PUBLIC_MODE, create_and_sync_file

_SECRET_BYTES = 32

_CA_README = """\
This directory is the certificate authority (CA) of the cluster {cluster!r}.

Anyone who has ca.key can issue certificates that the cluster trusts, so protect this directory and its backups. It is
needed to renew certificates (they are valid for two years), to issue new ones and to add or replace members
(lease.secret is the secret that the stores share):

    hasys cluster cert renew NODE_DIR --ca THIS_DIR
    hasys cluster cert issue NAME --ca THIS_DIR --save-to DIR
    hasys node add NAME --address ADDR --ca THIS_DIR --save-to DIR
"""


def _directory_names(plan: ClusterPlan) -> list[str]:
    return ["ca", "client", *(m.name for m in plan.members)]


def check_directories_absent(plan: ClusterPlan, out: Path) -> None:
    """Raise :class:`ConfigRefused` if one of the cluster's directories already exists below ``out``."""
    for name in _directory_names(plan):
        if (out / name).exists():
            raise ConfigRefused(
                msg(
                    "init.directory_exists",
                    "{path} already exists and is not overwritten because its keys may be in use; to start again "
                    "after a mistake, run 'hasys init --undo', or choose another --save-to",
                    path=out / name,
                )
            )


def write_cluster_directories(plan: ClusterPlan, out: Path) -> None:
    """Write all directories of the cluster below ``out``, or none.

    Raise :class:`ConfigRefused` if one already exists.
    """
    check_directories_absent(plan, out)
    names = _directory_names(plan)
    out.mkdir(parents=True, exist_ok=True)
    staging_dir = Path(tempfile.mkdtemp(prefix=".init-", dir=out))
    try:
        authority = CertificateAuthority.create(plan.cluster, plan.cluster_id)
        lease_secret = secrets.token_bytes(_SECRET_BYTES)
        issued, secret_text = authority.issued, f"{lease_secret.hex()}\n".encode()
        write_ca_dir(staging_dir / "ca", plan.cluster, issued.certificate_pem, issued.key_pem, secret_text)
        _write_admin_dir(staging_dir / "client", authority, plan)
        for member in plan.members:
            write_member_dir(staging_dir / member.name, member, authority, plan, lease_secret)
        for name in names:
            (staging_dir / name).rename(out / name)
    finally:
        shutil.rmtree(staging_dir, ignore_errors=True)


def write_ca_dir(directory: Path, cluster: str, certificate: bytes, key: bytes, lease_secret: bytes) -> None:
    """Create a CA directory from the contents of its three files."""
    directory.mkdir(mode=0o700)
    create_and_sync_file(directory / "ca.crt", certificate, PUBLIC_MODE)
    create_and_sync_file(directory / "ca.key", key)
    create_and_sync_file(directory / "lease.secret", lease_secret)
    create_and_sync_file(directory / "README", _CA_README.format(cluster=cluster), PUBLIC_MODE)


def _write_admin_dir(directory: Path, authority: CertificateAuthority, plan: ClusterPlan) -> None:
    write_client_dir(
        directory, authority, authority.issue_admin_certificate("admin"), plan.cluster, api_endpoints(plan.members)
    )


def write_client_dir(
    directory: Path, authority: CertificateAuthority, issued: IssuedCertificate, cluster: str, endpoints: Sequence[str]
) -> None:
    """Create a directory with client.yaml and the certificates and key that the file refers to."""
    directory.mkdir(mode=0o755, exist_ok=True)
    create_and_sync_file(directory / "ca.crt", authority.trusted_pem, PUBLIC_MODE)
    create_and_sync_file(directory / "client.crt", issued.certificate_pem, PUBLIC_MODE)
    create_and_sync_file(directory / "client.key", issued.key_pem)
    settings = {
        "cluster": cluster,
        "servers": list(endpoints),
        "tls": {"ca": "ca.crt", "certificate": "client.crt", "key": "client.key"},
    }
    create_and_sync_file(
        directory / "client.yaml",
        _render_yaml("Client settings. Any of the listed servers can handle requests.", settings),
        PUBLIC_MODE,
    )


def write_member_dir(
    directory: Path, member: Member, authority: CertificateAuthority, plan: ClusterPlan, lease_secret: bytes
) -> None:
    """Create a member's directory with its node.yaml, a new certificate and its lease secrets."""
    directory.mkdir(mode=0o755)
    issued = authority.issue_node_certificate(member.name, member.addresses)
    create_and_sync_file(directory / "ca.crt", authority.trusted_pem, PUBLIC_MODE)
    create_and_sync_file(directory / "node.crt", issued.certificate_pem, PUBLIC_MODE)
    create_and_sync_file(directory / "node.key", issued.key_pem)
    create_and_sync_file(directory / "node.secret", derive_key(lease_secret, member.name).hex() + "\n")
    if member.has_store:
        create_and_sync_file(directory / "lease.secret", lease_secret.hex() + "\n")
    write_arbiter_files(plan.arbiter_files, directory)
    etcd = {"etcd": plan.etcd.write(directory)} if plan.etcd is not None and member.has_store else {}
    timing = plan.timing or PROFILES[plan.profile]
    settings = {
        "cluster": plan.cluster,
        "clusterId": plan.cluster_id,
        "node": member.name,
        "profile": plan.profile,
        "timing": {key: format_seconds(value) for key, (_, value) in timing_settings(timing).items()},
        **_detection_settings(plan),
        **({"policy": plan.policy} if plan.policy else {}),
        **({"arbiter": plan.arbiter} if plan.arbiter else {}),
        **({"router": plan.router} if plan.router else {}),
        "members": [_member_settings(m) for m in _members_for_node_config(member, plan)],
        "tls": {"ca": "ca.crt", "certificate": "node.crt", "key": "node.key"},
        **({"leaseSecret": "lease.secret"} if member.has_store else {}),
        "nodeSecret": "node.secret",
        **etcd,
    }
    heading = (
        "The identity of this node. Paths are relative to this file; 'profile' and 'timing' only seed a new cluster."
    )
    create_and_sync_file(directory / "node.yaml", _render_yaml(heading, settings), PUBLIC_MODE)


def _members_for_node_config(member: Member, plan: ClusterPlan) -> list[Member]:
    """Return the members to list in a member's node.yaml.

    In a large cluster, these are only the member itself and those that keep the log, through which it finds the others.
    """
    return [m for m in plan.members if len(plan.members) <= SMALL_CLUSTER_MEMBERS or m.has_store or m == member]


def _member_settings(member: Member) -> dict[str, object]:
    return {
        "name": member.name,
        "role": member.role,
        "addresses": list(member.addresses),
        "apiPort": member.api_port,
        "raftPort": member.raft_port,
        "leasePort": member.lease_port,
        **({"site": member.site} if member.site else {}),
        **({"copies": True} if member.copies else {}),
    }


def _render_yaml(heading: str, content: Mapping[str, object]) -> str:
    return f"# {heading}\n" + yaml.safe_dump(content, sort_keys=False, default_flow_style=None, width=120)


def start_command_without_systemd(member: Member, out: Path) -> str:
    """Return the command that starts a member without systemd, given that its directory is below ``out``."""
    verb = "witness" if member.role == "Witness" else "node"
    return f"hasys {verb} run --config {out / member.name / 'node.yaml'}"


def _detection_settings(plan: ClusterPlan) -> dict[str, dict[str, object]]:
    if plan.detection is None:
        return {}
    return {"detection": {"interval": format_seconds(plan.detection.interval), "misses": plan.detection.misses}}
