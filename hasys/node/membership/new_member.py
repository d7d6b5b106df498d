"""Create the directory of a member that is added to a running cluster."""

import dataclasses
import shutil
import tempfile
from dataclasses import dataclass
from pathlib import Path

from hasys.config import Member, NodeConfig
from hasys.config.member_conversion import member_from_proto
from hasys.config.node_yaml_parser import load
from hasys.lease.wire import parse_secret
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.node.certificates.ca_directory import CaDirectory
from hasys.node.certificates.pki import CertificateAuthority
from hasys.node.creation.arbiter_setting import read_arbiter_files
from hasys.node.creation.cluster_directory import write_member_dir
from hasys.node.creation.etcd_settings import ETCD_PROFILE, access_from_config
from hasys.node.creation.init_validation import ClusterPlan
from hasys.node.membership.machine_verification import load_local_members
from hasys.util.certificate_validity import read_key_generation
from hasys.util.credentials import Credentials
from hasys.v1 import api_pb2 as api


@dataclass(frozen=True, slots=True)
class NewMember:
    """A member to be added, and the paths that ``add`` and ``replace`` need to create its directory."""

    member: Member
    ca_dir: Path
    out: Path
    secret_file: Path
    uses_token: bool
    """True if the member fetches its directory with ``hasys join``; False if an administrator copies it."""


def create_member_dir(
    new: NewMember,
    membership: api.ListMembersResponse,
    cluster_dir: Path,
    cluster_name: str,
    template: NodeConfig | None = None,
) -> Path:
    """Write the new member's directory atomically and return its path.

    The settings of the cluster are taken from ``template``, or else from the members in ``cluster_dir``. Raises
    ``ConfigRefused``.
    """
    authority = CertificateAuthority.load(new.ca_dir)
    if authority.organization != f"hasys:{membership.cluster_id}":
        raise ConfigRefused(msg("new_member.foreign_ca", "{path} contains the CA of another cluster", path=new.ca_dir))
    target = new.out / new.member.name
    if target.exists():
        raise ConfigRefused(
            msg(
                "new_member.directory_exists",
                "{path} already exists and is not overwritten; choose another --save-to",
                path=target,
            )
        )
    try:
        secret = parse_secret(new.secret_file.read_bytes())
    except OSError as e:
        raise ConfigRefused(
            msg(
                "new_member.lease_secret_unreadable",
                "{path}: {output}; specify a voter's file with --lease-secret",
                path=new.secret_file,
                output=e.strerror,
            )
        ) from None
    others = [member_from_proto(view.name, view) for view in membership.members if view.name != new.member.name]
    config_files = sorted(cluster_dir.glob("*/node.yaml"))
    local_config = template or next(iter(load_local_members(config_files)), None)
    plan = ClusterPlan(cluster_name, membership.cluster_id, (*others, new.member), "default")
    if local_config is not None:
        plan = dataclasses.replace(plan, profile=local_config.profile, timing=local_config.initial_cluster_timing())
    if local_config is not None and len(plan.members) == 2:  # A third member never follows a two-node policy.
        plan = dataclasses.replace(
            plan,
            policy=local_config.policy,
            arbiter=str(local_config.arbiter or ""),
            router=local_config.router,
            arbiter_files=read_arbiter_files(local_config),
        )
    local_generation = read_key_generation(local_config.certificate) if local_config is not None else 0
    authority = authority.for_generation(max(membership.key_generation, local_generation))
    etcd = next((config.etcd for config in map(load, config_files) if config.etcd is not None), None)
    if etcd is not None:
        plan = dataclasses.replace(plan, profile=ETCD_PROFILE, etcd=access_from_config(etcd))
    new.out.mkdir(parents=True, exist_ok=True)
    staging_dir = Path(tempfile.mkdtemp(prefix=".member-", dir=new.out))
    try:
        write_member_dir(staging_dir / new.member.name, new.member, authority, plan, secret)
        files = Credentials.in_directory(staging_dir / new.member.name, "node")
        CaDirectory(new.ca_dir).refresh_retired_identities(files)
        (staging_dir / new.member.name).rename(target)
    finally:
        shutil.rmtree(staging_dir, ignore_errors=True)
    return target
