"""Fetch and store the member directory that a join token was issued for."""

import asyncio
import datetime
import hashlib
import secrets
import shutil
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import yaml

from hasys.api.join.client import JoinHandler, JoinOffer, TokenUsed, fetch_files
from hasys.api.join.token import JoinToken
from hasys.config import NodeConfig, endpoint
from hasys.config.node_yaml_parser import load
from hasys.model.advised_commands import shell_word
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node import paths as node_paths
from hasys.node.creation.init_validation import api_endpoints
from hasys.node.membership.machine_verification import filter_local_addresses
from hasys.node.shared_witness.registry import explain_unshareable, tcp_endpoints
from hasys.portable import IS_WINDOWS
from hasys.portable import files as portable_files
from hasys.portable.sockets import is_port_in_use
from hasys.util.files import PUBLIC_MODE, create_and_sync_file, exclusive_lock, replace_file, sync_directory
from hasys.workflows.progress import ProgressCallback

MAX_CLOCK_SKEW_SECONDS, WARN_CLOCK_SKEW_SECONDS = 3600.0, 30.0
"""The clock difference to the inviting machine above which joining is refused, and above which it warns."""
MARKER_FILE = "joined"
"""The file in a member directory that stores its :class:`JoinMarker`."""
_STAGING_PREFIX = ".join-"


class JoinAttempt:
    """Fetches and stores the member directory for one join token. An interrupted attempt can be resumed."""

    def __init__(
        self,
        token: JoinToken,
        cluster_dir: Path | None,
        on_warning: ProgressCallback,
        find_witnesses: Callable[[], Sequence[NodeConfig]] = tuple,
        check_server: Callable[[], None] = lambda: None,
        check_config: Callable[[JoinOffer, NodeConfig], None] = lambda offer, config: None,
    ) -> None:
        """``find_witnesses`` returns the witnesses on this machine with which a new one can share its ports."""
        self._find_witnesses = find_witnesses
        self._token, self._cluster_dir, self._on_warning = token, cluster_dir, on_warning
        self._check_server = check_server
        """Raises ``Refused`` if this machine cannot run groups."""
        self._check_config = check_config
        """Raises ``Refused`` if this machine must not use the received settings. The token then stays valid."""
        self._token_id = hashlib.sha256(f"hasys join {token.secret}".encode()).hexdigest()[:16]
        self._client_id = secrets.token_hex(16)
        self._member_dir: Path | None = None

    def run(self) -> NodeConfig:
        """Fetch the member directory and return its configuration.

        On success, the directory is complete on this machine and has been removed from the inviting machine. Raises
        ``HasysError``, after which this machine has either nothing or a state from which the same command resumes.
        """
        base = self._cluster_dir.parent if self._cluster_dir else node_paths.CLUSTERS_DIR
        base.mkdir(mode=0o755, parents=True, exist_ok=True)
        with exclusive_lock(
            base,
            msg(
                "join.already_running",
                "another 'hasys join' is in progress on this machine; wait for it to finish, or stop it",
            ),
        ):
            candidates = self._cluster_dir.glob("*") if self._cluster_dir else base.glob("*/*")
            for directory in candidates:
                marker = JoinMarker.read(directory)
                if marker and marker.token_id == self._token_id and (directory / "node.yaml").exists():
                    self._member_dir, self._client_id = directory, marker.client_id
                    if marker.confirmed:
                        return load(directory)
            try:
                asyncio.run(
                    fetch_files(
                        self._token, JoinHandler(self._client_id, self._check_machine_can_join, self._save_files)
                    )
                )
            except TokenUsed:
                self._discard_unconfirmed_files()
                raise
            assert self._member_dir is not None, "the join server knows the client ID only after the files were saved"
            JoinMarker(self._token_id, self._client_id, confirmed=True).write(self._member_dir)
            (self._member_dir.parent / "client" / MARKER_FILE).unlink(missing_ok=True)
            return load(self._member_dir)

    def _check_machine_can_join(self, introduction: JoinOffer) -> None:
        """Raise :class:`Refused` unless this is the right machine and it is ready to become the member."""
        if introduction.manager:
            raise Refused(
                msg(
                    "join.manager_token",
                    "this token is for a web manager; paste it there, or run 'hasys manager join TOKEN'",
                )
            )
        if not filter_local_addresses(introduction.addresses):
            raise Refused(
                msg(
                    "join.wrong_machine",
                    "this machine has none of the addresses of {member} ({addresses}); run the command on {member}, "
                    "or configure the address on this machine first. If the address was mistyped, see 'hasys help "
                    "--manual install'",
                    member=introduction.member,
                    addresses=", ".join(introduction.addresses),
                )
            )
        skew = time.time() - introduction.time
        if abs(skew) > MAX_CLOCK_SKEW_SECONDS:
            raise Refused(
                msg(
                    "join.clock_skew",
                    "the clocks differ by {skew}: {local_time} on this machine, {remote_time} at {address}; "
                    "correct the wrong one (timedatectl), because certificate validity depends on it",
                    skew=_format_clock_skew(skew),
                    local_time=_format_utc(time.time()),
                    remote_time=_format_utc(introduction.time),
                    address=self._token.address,
                )
            )
        if abs(skew) > WARN_CLOCK_SKEW_SECONDS:
            self._on_warning(
                msg(
                    "join.clock_skew_warning",
                    "warning: the clocks differ by {skew}; run an NTP client on both machines",
                    skew=_format_clock_skew(skew),
                )
            )
        cluster_dir, witnesses = self._cluster_dir_for(introduction), self._find_witnesses()
        for directory in (cluster_dir / introduction.member, cluster_dir / "client"):
            if not directory.exists() or _is_from_unfinished_attempt(directory):
                continue
            if any(witness.path.parent.parent == cluster_dir.resolve() for witness in witnesses):
                raise Refused(
                    msg(
                        "join.witness_name_taken",
                        "this machine is already the witness of a cluster in {path}; if the token is for another "
                        "cluster with that name, add --base-dir {path}-2; otherwise, first run 'hasys node leave "
                        "--config {config}'",
                        path=cluster_dir,
                        config=shell_word(next(cluster_dir.glob("*/node.yaml"))),
                    )
                )
            if (cluster_dir / "ca").exists() and not any(cluster_dir.glob("*/node.yaml")):
                raise Refused(
                    msg(
                        "join.leftover_directory",
                        "{path} still has the keys of an earlier member; move it away with 'mv {path} {path}.old', and "
                        "run this command again",
                        path=shell_word(cluster_dir),
                    )
                )
            raise Refused(
                msg(
                    "join.already_configured",
                    "{path} already exists, so this machine was set up before; run 'hasys node leave' to remove it "
                    "from its cluster, or 'hasys init --undo' if that cluster was created by mistake",
                    path=directory,
                )
            )
        _check_ports_free(introduction, shareable=witnesses)
        if introduction.runs_groups:
            self._check_server()

    def _cluster_dir_for(self, introduction: JoinOffer) -> Path:
        return self._cluster_dir or node_paths.CLUSTERS_DIR / introduction.cluster

    def _save_files(self, introduction: JoinOffer, files: dict[str, str]) -> None:
        """Store the received files durably, or store nothing."""
        cluster_dir = self._cluster_dir_for(introduction)
        cluster_dir.mkdir(mode=0o755, exist_ok=True)
        for leftover in cluster_dir.glob(f"{_STAGING_PREFIX}*"):
            shutil.rmtree(leftover, ignore_errors=True)
        staging_dir = Path(tempfile.mkdtemp(prefix=_STAGING_PREFIX, dir=cluster_dir))
        try:
            self._write_staging(staging_dir, introduction, files)
            for name in ("client", introduction.member):  # The member directory comes last and marks completion.
                shutil.rmtree(cluster_dir / name, ignore_errors=True)
                portable_files.replace(staging_dir / name, cluster_dir / name)
            sync_directory(cluster_dir)
            sync_directory(cluster_dir.parent)
        except OSError as e:
            raise Refused(
                msg(
                    "join.save_failed",
                    "{path}: {output}; nothing was saved, and the token is still valid",
                    path=e.filename or cluster_dir,
                    output=e.strerror,
                )
            ) from None
        finally:
            shutil.rmtree(staging_dir, ignore_errors=True)
            with suppress(OSError):  # Only if it is empty.
                cluster_dir.rmdir()
        self._member_dir = cluster_dir / introduction.member

    def _write_staging(self, staging_dir: Path, introduction: JoinOffer, files: dict[str, str]) -> None:
        for name in (introduction.member, "client"):
            (staging_dir / name).mkdir(mode=0o755)
            JoinMarker(self._token_id, self._client_id, confirmed=False).write(staging_dir / name)
        for name, text in files.items():
            create_and_sync_file(staging_dir / name, text, 0o600 if name.endswith((".key", ".secret")) else PUBLIC_MODE)
        config = load(staging_dir / introduction.member)
        if IS_WINDOWS and config.me.role != "Witness":
            raise Refused(
                msg(
                    "join.node_on_windows",
                    "this token is for the node {member}, but Windows can only be a witness; nothing was saved, and "
                    "the token is still valid",
                    member=introduction.member,
                )
            )
        self._check_config(introduction, config)
        _prepare_for_other_witnesses(introduction, config, self._find_witnesses())
        if "client/client.yaml" not in files:
            create_and_sync_file(
                staging_dir / "client" / "client.yaml", _render_read_only_client_config(config), PUBLIC_MODE
            )
        for name in (introduction.member, "client"):
            sync_directory(staging_dir / name)

    def _discard_unconfirmed_files(self) -> None:
        """Remove the unconfirmed local files, because another machine has received the member directory."""
        if self._member_dir is not None:
            cluster_dir = self._member_dir.parent
            for directory in (self._member_dir, cluster_dir / "client"):
                if _is_from_unfinished_attempt(directory):
                    shutil.rmtree(directory, ignore_errors=True)
            with suppress(OSError):
                cluster_dir.rmdir()


def _check_ports_free(introduction: JoinOffer, shareable: Sequence[NodeConfig] = ()) -> None:
    """Raise :class:`Refused` if a port of the new member is in use, unless it is one of a ``shareable`` witness."""
    shared = {port for witness in shareable for port in tcp_endpoints(witness)}
    wanted = [(address, port) for address in introduction.addresses for port in introduction.ports]
    if ports_in_use := [endpoint(*port) for port in wanted if port not in shared and is_port_in_use(*port)]:
        raise Refused(
            msg(
                "join.ports_in_use",
                "{names} in use by another program; stop that program (ss -ltnp), then run the command again",
                names=", ".join(ports_in_use),
            )
        )


def _prepare_for_other_witnesses(introduction: JoinOffer, config: NodeConfig, witnesses: Sequence[NodeConfig]) -> None:
    """Make a staged member fit beside this machine's witnesses. Its role is not known before its files have arrived."""
    if not witnesses:
        return
    if explain_unshareable(config):
        _check_ports_free(introduction)
    elif any(witness.run_dir == config.run_dir for witness in witnesses):  # Another cluster has the same name.
        line = f"runDir: {config.run_dir}-{config.cluster_id[:8]}\n"
        replace_file(config.path, config.path.read_bytes() + line.encode(), PUBLIC_MODE)


def _render_read_only_client_config(config: NodeConfig) -> str:
    """Return a client.yaml that uses the member's node certificate, which allows reading but no changes."""
    member_dir = f"../{config.name}"
    settings = {
        "cluster": config.cluster,
        "servers": api_endpoints(config.members),
        "tls": {"ca": f"{member_dir}/ca.crt", "certificate": f"{member_dir}/node.crt", "key": f"{member_dir}/node.key"},
    }
    return f"# Read-only access to the cluster with the certificate of {config.name}.\n" + yaml.safe_dump(
        settings, sort_keys=False
    )


@dataclass(frozen=True, slots=True)
class JoinMarker:
    """Records which join attempt created a directory, and whether the join server has confirmed the transfer."""

    token_id: str
    """A hash that identifies the token without revealing it."""
    client_id: str
    confirmed: bool
    """The join server knows that the directory is here, and has removed its own copy."""

    def write(self, directory: Path) -> None:
        """Write the marker into ``directory`` durably. Raises ``OSError``."""
        replace_file(
            directory / MARKER_FILE,
            f"{self.token_id} {self.client_id} {'known' if self.confirmed else 'unknown'}\n".encode(),
        )

    @classmethod
    def read(cls, directory: Path) -> JoinMarker | None:
        """Return the marker in ``directory``, or None if no join attempt created the directory."""
        try:
            token_id, client_id, state = (directory / MARKER_FILE).read_text("ascii").split()
        except OSError, ValueError:
            return None
        return cls(token_id, client_id, state != "unknown")  # Damage must not make a directory replaceable.


def _is_from_unfinished_attempt(directory: Path) -> bool:
    """Return whether the directory is left over from an unfinished attempt, so that no process has ever used it."""
    marker = JoinMarker.read(directory)
    return marker is not None and not marker.confirmed and not (directory / "data").exists()


def _format_clock_skew(seconds: float) -> str:
    seconds = abs(seconds)
    if seconds >= 2 * 86_400:
        return msg("join.skew_days", "{count:.0f} days", count=seconds / 86_400)
    if seconds >= 2 * 3600:
        return msg("join.skew_hours", "{count:.0f} hours", count=seconds / 3600)
    if seconds >= 2 * 60:
        return msg("join.skew_minutes", "{count:.0f} minutes", count=seconds / 60)
    return msg("join.skew_seconds", t"{seconds:.0f} seconds")


def _format_utc(unix_time: float) -> str:
    return datetime.datetime.fromtimestamp(unix_time, datetime.UTC).strftime("%Y-%m-%d %H:%M UTC")
