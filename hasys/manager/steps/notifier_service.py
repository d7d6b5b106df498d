"""Install, test and remove the fallback notifier of this node. Each step can be repeated."""

import asyncio
import shutil
import sys
from pathlib import Path
from urllib.parse import urlsplit

from hasys.api.schema.node_steps import notifier_steps
from hasys.api.schema.node_steps.base import Handlers
from hasys.config import NodeConfig
from hasys.manager.protection.peers import fetch_certificate
from hasys.model.backup_setup import Envelope
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.node import secret_transfer as transfer
from hasys.node.installation.manager_systemd_units import (
    NOTIFIER_DIR,
    NOTIFIER_SERVICE,
    describe_missing_libraries,
    render_notifier_unit,
)
from hasys.util import commands, systemd
from hasys.util.certificate_validity import is_same_cluster
from hasys.util.files import sync_directory
from hasys.workflows.progress import ignore_progress

_PRIVATE_DIR = Path("/var/lib/private", NOTIFIER_DIR.name)
"""Where systemd keeps the data of a dynamic user. ``NOTIFIER_DIR`` is then a link to it."""
_TEST_TIMEOUT_SECONDS, _EXPORT_TIMEOUT_SECONDS = 540.0, 50.0


def get_handlers(config: NodeConfig) -> Handlers:
    return dict(
        (
            notifier_steps.prepare.handled_by(lambda url: _prepare(config, url)),
            notifier_steps.install.handled_by(lambda envelope: _install(config, envelope)),
            notifier_steps.send_tests.handled_by(_send_tests),
            notifier_steps.export.handled_by(lambda key: _export(config, key)),
            notifier_steps.remove.handled_by(lambda: remove_notifier(config)),
        )
    )


def _prepare(config: NodeConfig, url: str) -> str:
    if not systemd.is_running():
        raise Refused(msg("manager_protection.no_systemd", "this node does not run systemd"))
    if obstacle := describe_missing_libraries():
        raise Refused(obstacle)
    if _serves_other_cluster(config):
        raise Refused(
            msg(
                "alert_setup.other_cluster",
                "{directory} has the notifier of another cluster; run 'hasys manager notifier install --remove' "
                "there, and delete that directory",
                directory=NOTIFIER_DIR.resolve(),
            )
        )
    parts = urlsplit(url)
    if not fetch_certificate(parts.hostname or "", parts.port or 443):
        raise Refused(
            msg(
                "alert_setup.manager_unreachable",
                t"cannot reach the web manager at {url}; open that port in the firewall, or specify --url",
            )
        )
    return transfer.create_key(config)


def _serves_other_cluster(config: NodeConfig) -> bool:
    return any(not is_same_cluster(file, config.ca) for file in NOTIFIER_DIR.glob("clusters/*/ca.crt"))


def _install(config: NodeConfig, envelope: Envelope) -> None:
    from hasys.manager.notifier import process, protocol  # The other steps must work without the manager's libraries.

    files = transfer.open_envelope(config, envelope)
    invitation = protocol.parse_token(files.pop(notifier_steps.TOKEN_ENTRY))
    remove_notifier(config)
    _PRIVATE_DIR.parent.mkdir(mode=0o700, exist_ok=True)
    _PRIVATE_DIR.mkdir(mode=0o700)
    asyncio.run(process.create_state(_PRIVATE_DIR, invitation, files))
    sync_directory(_PRIVATE_DIR)
    NOTIFIER_SERVICE.start(render_notifier_unit(), ignore_progress, ignore_progress)


def _send_tests() -> None:
    # That command gives up root before it uses a contact.
    argv = [sys.executable, "-P", "-m", "hasys", "manager", "notifier", "test"]
    result = commands.run(argv, timeout=_TEST_TIMEOUT_SECONDS, check=False)
    if result.status:
        output = (result.stdout or result.stderr).strip()[-1500:]
        raise Refused(msg("alert_setup.node_test_failed", "a test message was not delivered:") + f"\n{output}")


def _export(config: NodeConfig, key: str) -> str:
    if not NOTIFIER_DIR.exists() or _serves_other_cluster(config):
        return ""
    # That command gives up root before it reads the notifier's files.
    argv = [sys.executable, "-P", "-m", "hasys", "manager", "notifier", "export", "--", key]
    return commands.run(argv, timeout=_EXPORT_TIMEOUT_SECONDS).stdout.strip()


def remove_notifier(config: NodeConfig) -> None:
    """Remove the notifier with its copy of the contacts, unless it belongs to another cluster."""
    if _serves_other_cluster(config):
        return
    NOTIFIER_SERVICE.remove(ignore_progress)
    if NOTIFIER_DIR.is_symlink():
        NOTIFIER_DIR.unlink()
    for directory in filter(Path.exists, (NOTIFIER_DIR, _PRIVATE_DIR)):
        shutil.rmtree(directory)
