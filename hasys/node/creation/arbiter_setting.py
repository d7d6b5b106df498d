"""Parse and check the arbiter that a user has chosen, and prepare it for use."""

import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding

from hasys.config import Member, NodeConfig
from hasys.config.arbiter import (
    CA_FILE,
    CREDENTIALS_FILE,
    DISK,
    S3,
    ArbiterLocation,
    parse_credentials,
    parse_location,
)
from hasys.guard.arbiter_share import KIND_BY_FILE_SYSTEM, create_file, find_mount
from hasys.guard.arbiter_storage import StorageSlot
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.node.doctor.arbiter import call_with_timeout, check_not_reserved, probe_storage
from hasys.util.files import PUBLIC_MODE, replace_files
from hasys.workflows.progress import ProgressCallback


@dataclass(frozen=True, slots=True)
class ArbiterOptions:
    """The option ``--arbiter`` and the options for a bucket, as the user gave them."""

    location: str
    endpoint: str = ""
    region: str = ""
    credentials: Path | None = None
    ca: Path | None = None


@dataclass(frozen=True, slots=True)
class ArbiterSetting:
    """A checked arbiter. ``str(location)`` is the value of ``arbiter`` in node.yaml."""

    location: ArbiterLocation
    files: Mapping[str, str] = field(default_factory=dict, repr=False)
    """The name and content of each file that both nodes need next to node.yaml. One of them is a secret."""


def prepare_arbiter(
    options: ArbiterOptions,
    cluster_id: str,
    members: Sequence[Member],
    local_node: str,
    lock_lifetime: float,
    on_warning: ProgressCallback,
) -> ArbiterSetting:
    """Parse and check an arbiter for the two ``members``. Raise ``Refused`` with the fix if it is unusable.

    If this machine is the member ``local_node``, the file on a share is created, and the storage is tested. If
    ``local_node`` is empty, no storage is contacted. On the other node, use
    :func:`hasys.node.doctor.arbiter.probe_storage` once it has the setting's files.
    """
    location = parse_location(options.location, options.endpoint, options.region)
    if location.kind != S3:
        check_no_bucket_options(options)
    if location.kind == DISK:
        location = call_with_timeout(location.name, lambda: _detect_kind(location, local_node, on_warning))
    setting = ArbiterSetting(location, read_bucket_files(options) if location.kind == S3 else {})
    if local_node and location.kind == DISK:
        check_not_reserved(location.path)
    elif local_node:
        peer = next(member.name for member in members if member.name != local_node)
        with tempfile.TemporaryDirectory() as directory:
            write_arbiter_files(setting.files, Path(directory))
            slot = StorageSlot(location, cluster_id, local_node, peer, Path(directory))
            if location.kind != S3:
                call_with_timeout(location.name, lambda: create_file(slot))
            for warning in probe_storage(slot, members, lock_lifetime).warnings:
                on_warning(warning)
    return setting


def check_no_bucket_options(options: ArbiterOptions) -> None:
    """Raise :class:`ConfigRefused` if an option is given that applies only to a bucket."""
    if options != ArbiterOptions(options.location):
        raise ConfigRefused(
            msg(
                "arbiter_setting.options_need_bucket",
                "an endpoint, a region, credentials and a CA apply only to --arbiter s3://BUCKET; omit these options",
            )
        )


def write_arbiter_files(files: Mapping[str, str], directory: Path) -> None:
    """Write the files of an :class:`ArbiterSetting` into the directory of a node.yaml. Raise ``OSError``."""
    replace_files(
        {directory / name: (text.encode(), PUBLIC_MODE if name == CA_FILE else 0o600) for name, text in files.items()}
    )


def read_arbiter_files(config: NodeConfig) -> dict[str, str]:
    """Return the files that another node needs to use this node's arbiter. Raise ``OSError``."""
    files = [config.path.parent / name for name in (CREDENTIALS_FILE, CA_FILE)]
    is_bucket = config.arbiter is not None and config.arbiter.kind == S3
    return {file.name: file.read_text("utf-8") for file in files if is_bucket and file.exists()}


def _detect_kind(location: ArbiterLocation, local_node: str, on_warning: ProgressCallback) -> ArbiterLocation:
    """Return the location of a plain path, with the kind of the storage that holds it."""
    path = Path(location.path)
    mount = find_mount(path)
    if mount is not None and mount.type in KIND_BY_FILE_SYSTEM and not path.is_block_device():
        return replace(location, kind=KIND_BY_FILE_SYSTEM[mount.type])
    if path.is_dir() or not (path.exists() or path.is_relative_to("/dev")):
        problem = msg(
            "arbiter_setting.not_on_share",
            "{path} is neither a disk nor on a mounted NFS or SMB share; mount the share first, or, if only the nodes "
            "mount it, specify nfs:{path} or smb:{path}",
            path=path,
        )
        if local_node or path.is_dir():
            raise Refused(problem)
        on_warning(problem)  # Only the nodes may have this disk.
    return location


def read_bucket_files(options: ArbiterOptions) -> dict[str, str]:
    """Return :attr:`ArbiterSetting.files` for a bucket. Raise :class:`ConfigRefused`."""
    if options.credentials is None:
        raise ConfigRefused(
            msg(
                "arbiter_setting.credentials_required",
                "a bucket requires --arbiter-credentials FILE, with the lines aws_access_key_id = ... and "
                "aws_secret_access_key = ...",
            )
        )
    try:
        access_key, secret_key = parse_credentials(options.credentials.read_bytes(), options.credentials)
        files = {CREDENTIALS_FILE: f"aws_access_key_id = {access_key}\naws_secret_access_key = {secret_key}\n"}
        return files | ({CA_FILE: _read_certificates(options.ca)} if options.ca is not None else {})
    except OSError as e:
        raise ConfigRefused(concat(e.filename, ": ", e.strerror)) from None


def _read_certificates(file: Path) -> str:
    """Return the certificates in a PEM file, without a key that it may also contain."""
    try:
        certificates = x509.load_pem_x509_certificates(file.read_bytes())
    except ValueError:
        raise ConfigRefused(
            msg("arbiter_setting.invalid_ca", "{path}: expected a CA certificate in PEM format", path=file)
        ) from None
    return "".join(certificate.public_bytes(Encoding.PEM).decode() for certificate in certificates)
