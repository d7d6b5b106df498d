"""Pass the credentials of a new arbiter to both nodes through the replicated state.

Any user with a role may read the Cluster object, so the files are encrypted with a key that only voters can derive.
"""

import base64
import hmac
import json
from collections.abc import Mapping

from hasys.config import NodeConfig
from hasys.config.arbiter import CA_FILE, CREDENTIALS_FILE
from hasys.lease.wire import parse_secret
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import encryption
from hasys.util.files import PUBLIC_MODE, read_regular, replace_files

_FILE_MODES = {CREDENTIALS_FILE: 0o600, CA_FILE: PUBLIC_MODE}


def _derive_key(config: NodeConfig) -> bytes:
    return hmac.digest(parse_secret(read_regular(config.lease_secret)), b"hasys arbiter files 1", "sha256")


def seal(config: NodeConfig, files: Mapping[str, str]) -> str:
    """Return the files, given by name, as encrypted text. Raise ``OSError`` if the lease secret is unreadable."""
    return base64.b64encode(encryption.encrypt(_derive_key(config), json.dumps(dict(files)).encode())).decode()


def install(config: NodeConfig, sealed: str) -> None:
    """Replace the arbiter's files next to node.yaml with those in ``sealed``. Raise ``Refused`` or ``OSError``."""
    try:
        files = json.loads(encryption.decrypt(_derive_key(config), base64.b64decode(sealed)))
    except ValueError:
        raise Refused(
            msg(
                "arbiter_setting.cannot_unseal",
                "cannot decrypt the arbiter's credentials with this node's lease secret",
            )
        ) from None
    directory = config.path.parent
    replace_files(
        {directory / name: (files[name].encode(), mode) for name, mode in _FILE_MODES.items() if name in files}
    )
    for name in _FILE_MODES.keys() - files.keys():
        (directory / name).unlink(missing_ok=True)
