"""Keep the server list in a member's own client.yaml current when members are added, removed or readdressed.

Only the endpoints that have changed are edited. An administrator's own entries and comments stay as they are.
"""

import logging
import stat
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import yaml

from hasys.config import NodeConfig
from hasys.util.files import lock_directory, replace_file

log = logging.getLogger(__name__)


class ClientServerListUpdater:
    """Applies each change of the API endpoints to the client.yaml next to the member's directory, if there is one."""

    def __init__(self, config: NodeConfig, endpoints: Sequence[str]) -> None:
        """``endpoints`` are those in node.yaml, with which the first update is compared."""
        self._file = config.path.parent.parent / "client" / "client.yaml"
        self._cluster = config.cluster
        self._endpoints = tuple(endpoints)
        self._writer = ThreadPoolExecutor(1, "client-settings")  # One thread keeps the changes in order.

    def update(self, endpoints: Sequence[str]) -> None:
        """Schedule the change to the given endpoints. This method does not block."""
        before, self._endpoints = self._endpoints, tuple(endpoints)
        if set(before) != set(endpoints):
            self._writer.submit(update_file, self._file, self._cluster, before, self._endpoints)


def update_file(file: Path, cluster: str, before: Sequence[str], after: Sequence[str]) -> None:
    """Apply the change from ``before`` to ``after`` to the client settings of ``cluster``. Errors are only logged."""
    try:
        with lock_directory(file.parent):
            text = file.read_text("utf-8")
            if (edited := edit_servers(text, cluster, before, after)) != text:
                replace_file(file.resolve(), edited.encode(), stat.S_IMODE(file.stat().st_mode))
                log.info("%s: updated the list of servers", file)
    except FileNotFoundError:
        return
    except (OSError, UnicodeError, yaml.YAMLError) as e:
        log.warning("%s: cannot update the list of servers: %s", file, e)


def edit_servers(text: str, cluster: str, before: Sequence[str], after: Sequence[str]) -> str:
    """Return the settings with the endpoints that have gone removed from ``servers``, and the new ones appended.

    The settings of another cluster are returned unchanged. Raises ``yaml.YAMLError``.
    """
    root = yaml.compose(text, yaml.SafeLoader)
    fields = {str(key.value): (key, value) for key, value in root.value} if isinstance(root, yaml.MappingNode) else {}
    if "cluster" not in fields or fields["cluster"][1].value != cluster or "servers" not in fields:
        return text
    key, sequence = fields["servers"]
    if not isinstance(sequence, yaml.SequenceNode):
        return text
    listed = [str(item.value) for item in sequence.value]
    servers = [server for server in listed if server in after or server not in before]
    servers += [server for server in after if server not in before and server not in listed]
    if not servers or servers == listed:
        return text
    end = (sequence if sequence.flow_style else sequence.value[-1]).end_mark.index
    rendered = yaml.safe_dump(servers, default_flow_style=True, width=float("inf")).strip()
    return f"{text[: key.start_mark.index]}servers: {rendered}{text[end:]}"
