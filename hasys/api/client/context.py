"""The client configuration: server addresses and credentials, from client.yaml or from a node's configuration."""

import contextlib
import stat
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path

import yaml

from hasys.config import Member, NodeConfig
from hasys.config.node_yaml_parser import read_yaml
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.util.files import check_private, read_text

TIMEOUT = 5.0
"""The default timeout of a call in seconds, including all retries."""
_texts_of_pipes: dict[tuple[Path, int], str] = {}


@dataclass(frozen=True, slots=True)
class Context:
    """The server addresses and credentials of a client."""

    cluster: str
    servers: tuple[str, ...]
    """The addresses, as ``IP:PORT`` or ``[IPv6]:PORT``, in the order in which they are tried."""
    ca: Path
    certificate: Path
    key: Path
    follow_leader: bool = True
    """Whether to switch to the leader once it is known.

    Agents stay with their node's server, which is the first to notice the loss of the leader.
    """
    patience: float | None = TIMEOUT
    """The seconds that a watch waits for its first response.

    With None, a watch waits forever, and a call keeps looking for a server until its timeout.
    """
    member: NodeConfig | None = field(default=None, compare=False, repr=False)
    """The member whose credentials these are. Its clients reach the stores whatever the date."""


def load_context(path: Path | str) -> Context:
    """Read a client.yaml. Raise ``ConfigRefused`` with the file, the field and the fix if it is invalid."""
    path = Path(path).expanduser()
    if is_directory := path.is_dir():
        path = path / "client.yaml"
    try:
        raw = read_yaml(read_text(path) if is_directory else _read_file_or_pipe(path))
    except OSError as e:
        raise ConfigRefused(
            msg(
                "client_config.unreadable",
                "{path}: {cause}: specify the client.yaml that 'hasys init' created",
                path=path,
                cause=e.strerror,
            )
        ) from None
    except yaml.YAMLError:
        raise ConfigRefused(
            msg(
                "client_config.invalid_yaml", t"{path}: invalid YAML: specify the client.yaml that 'hasys init' created"
            )
        ) from None
    servers = raw.get("servers") if isinstance(raw, dict) else None
    tls = raw.get("tls", {}) if isinstance(raw, dict) else None
    if not isinstance(servers, list) or not servers or not all(isinstance(server, str) for server in servers):
        raise ConfigRefused(msg("client_config.invalid_servers", t"{path}: servers: expected a list of IP:PORT"))
    if not isinstance(tls, dict):
        raise ConfigRefused(
            msg("client_config.invalid_tls", t"{path}: tls: expected a mapping with ca, certificate, key")
        )
    base = path.resolve().parent
    files = {}
    for name, default in (("ca", "ca.crt"), ("certificate", "client.crt"), ("key", "client.key")):
        value = tls.get(name, default)
        if not isinstance(value, str) or not value:
            raise ConfigRefused(msg("client_config.invalid_file_name", t"{path}: tls.{name}: expected a file name"))
        files[name] = base / value
    with contextlib.suppress(OSError):  # a missing key is reported when it is read
        check_private(files["key"])
    return Context(
        cluster=str(raw.get("cluster", "")),
        servers=tuple(servers),
        ca=files["ca"],
        certificate=files["certificate"],
        key=files["key"],
    )


def _read_file_or_pipe(path: Path) -> str:
    """A script can pass ``--context <(...)``. A pipe is empty after one read, but a command may connect repeatedly."""
    if not stat.S_ISFIFO((info := path.stat()).st_mode):
        return read_text(path, may_be_pipe=True)
    if (key := (path, info.st_ino)) not in _texts_of_pipes:
        _texts_of_pipes[key] = read_text(path, may_be_pipe=True)
    return _texts_of_pipes[key]


def from_node_config(config: NodeConfig) -> Context:
    """Return the context for a node's own processes, which lists its own server first and then the other voters.

    A node without a store follows the leader.
    """
    others = (member for member in config.voters if member.name != config.name)
    servers = targets_of((*([config.me] if config.me.has_store else []), *others))
    files = config.ca, config.certificate, config.key
    return Context(config.cluster, servers, *files, follow_leader=not config.me.has_store, patience=None, member=config)


def targets_of(members: Iterable[Member]) -> tuple[str, ...]:
    """Return the API addresses of these members."""
    return tuple(target for member in members for target in member.api_endpoints)
