"""Examine the server of a Patroni member for an import, in the way that the agent will when it starts that server."""

import os
from pathlib import Path

from hasys.features.migration.adoption.patroni.inspection import locate_server
from hasys.features.migration.importing.patroni.server_checks import LocalServer
from hasys.model.errors import HasysError, Refused

_MEMBER_FILE = "patroni.dynamic.json"
"""Patroni keeps this file in its data directory. Another machine can have an unrelated database at the same path."""


def find_local_server(name: str, data_dir: str) -> LocalServer | None:
    """See :data:`hasys.features.migration.importing.patroni.server_checks.ServerFinder`."""
    if not (os.path.isabs(data_dir) and os.path.isfile(Path(data_dir, _MEMBER_FILE))):
        return None
    try:
        cluster = locate_server(Path(data_dir), name)
    except (HasysError, OSError) as error:
        raise Refused(str(error)) from None
    return LocalServer(cluster.user, cluster.listen_addresses)
