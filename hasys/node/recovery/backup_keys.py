"""Add a machine's keys and settings to a backup, and put them back on a machine that has lost them.

The files travel in the header of the backup, where earlier versions ignore them. They never pass through the API.
"""

import os
import shutil
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

from hasys.config import DNS_LABEL, NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import HasysError, Refused
from hasys.node.certificates.pki import CertificateAuthority
from hasys.node.membership.machine_verification import load_local_members
from hasys.util.files import create_and_sync_file, sync_directory
from hasys.v1.api_pb2 import BackupFile

CA_DIR, CLIENT_DIR = "ca", "client"
MAX_FILE_BYTES = 1 << 20
"""The size above which a file is neither a key nor a setting, such as a log or an earlier backup."""
_SUFFIXES = (".yaml", ".crt", ".key", ".secret", ".pem")


@dataclass(frozen=True, slots=True)
class KeyCollection:
    """The keys and settings that this machine adds to a backup."""

    files: tuple[BackupFile, ...] = ()
    has_ca: bool = False
    members: tuple[str, ...] = ()
    """The members whose settings and keys are among the files."""
    warnings: tuple[str, ...] = ()
    """One line for each part that exists on this machine but is not among the files."""


def collect_keys(cluster_dir: Path, cluster_id: str) -> KeyCollection:
    """Read the CA, the client settings and the directories of this machine's members from ``cluster_dir``.

    A part that cannot be read is left out with a warning, so that the cluster state is still backed up.
    """
    files: list[BackupFile] = []
    warnings: list[str] = []

    def add(directory: Path, required: Iterable[Path] = ()) -> bool:
        try:
            files.extend(list(_read_directory(directory, required)))
        except OSError as e:
            warnings.append(_describe_omission(e.filename or directory, e.strerror))
            return False
        return True

    has_ca = _is_ca_of(cluster_dir / CA_DIR, cluster_id) and add(cluster_dir / CA_DIR)
    members = []
    try:
        configs = load_local_members(cluster_dir.glob("*/node.yaml"))
    except HasysError as e:
        configs = []
        warnings.append(_describe_omission(cluster_dir, e))
    for config in (config for config in configs if config.cluster_id == cluster_id):
        directory, required = config.path.parent, _referenced_files(config)
        if add(directory, required):
            members.append(config.name)
            outside = msg("backup_keys.outside", "it is not in {path}; back it up separately", path=directory)
            warnings.extend(_describe_omission(file, outside) for file in required if file.parent != directory)
    if (has_ca or members) and os.path.exists(cluster_dir / CLIENT_DIR / "client.yaml"):
        add(cluster_dir / CLIENT_DIR)
    return KeyCollection(tuple(files), has_ca, tuple(members), tuple(warnings))


def _describe_omission(path: object, reason: object) -> str:
    return msg("backup_keys.omitted", t"warning: the backup lacks {path}: {reason}")


def _is_ca_of(directory: Path, cluster_id: str) -> bool:
    try:
        return CertificateAuthority.load(directory).organization == f"hasys:{cluster_id}"
    except HasysError, OSError:
        return False


def _referenced_files(config: NodeConfig) -> list[Path]:
    etcd = (config.etcd.ca, config.etcd.certificate, config.etcd.key) if config.etcd is not None else ()
    files = (config.ca, config.certificate, config.key, config.lease_secret, config.node_secret, *etcd)
    return list(dict.fromkeys(files))


def _read_directory(directory: Path, required: Iterable[Path]) -> Iterator[BackupFile]:
    """Yield the keys and settings directly in ``directory``. A member's data directory is below it and is left out."""
    names = {file.name for file in required if file.parent == directory}
    for file in sorted(directory.iterdir()):
        is_setting = file.suffix in _SUFFIXES or file.name in (*names, "README")
        if is_setting and file.is_file() and (status := file.stat()).st_size <= MAX_FILE_BYTES:
            yield BackupFile(
                path=f"{directory.name}/{file.name}", content=file.read_bytes(), mode=status.st_mode & 0o777
            )


def unpack_keys(files: Sequence[BackupFile], target: Path) -> None:
    """Write the files of a backup below the empty directory ``target``. Raises ``Refused`` or ``OSError``."""
    for file in files:
        parts = PurePosixPath(file.path).parts
        if len(parts) != 2 or not DNS_LABEL.match(parts[0]) or parts[1] == ".." or "\0" in file.path:
            raise Refused(
                msg(
                    "backup_keys.invalid_path",
                    "the backup contains an invalid file name: {name!r}",
                    name=file.path[:80],
                )
            )
        (target / parts[0]).mkdir(mode=0o700 if parts[0] == CA_DIR else 0o755, exist_ok=True)
        create_and_sync_file(target / file.path, file.content, file.mode & 0o644 | 0o600)


def install_missing_directories(source: Path, cluster_dir: Path, names: Iterable[str]) -> list[Path]:
    """Copy the named directories from ``source`` unless ``cluster_dir`` has them, and return the new directories.

    Existing keys are never replaced, because they may have been renewed since the backup. Each directory appears
    complete or not at all. Raises ``OSError``.
    """
    missing = [name for name in names if (source / name).is_dir() and not any((cluster_dir / name).glob("*"))]
    for name in missing:
        cluster_dir.mkdir(mode=0o755, parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix=".restore-", dir=cluster_dir) as staging:
            staged = Path(staging, name)
            staged.mkdir()
            shutil.copymode(source / name, staged)
            for file in (source / name).iterdir():
                create_and_sync_file(staged / file.name, file.read_bytes(), file.stat().st_mode & 0o777)
            sync_directory(staged)
            staged.rename(cluster_dir / name)
        sync_directory(cluster_dir)
        sync_directory(cluster_dir.parent)
    return [cluster_dir / name for name in missing]
