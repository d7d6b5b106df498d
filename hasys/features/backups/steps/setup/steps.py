"""Pair each step of the setup with its function."""

from functools import partial

from hasys.api.schema.node_steps import backup_setup_steps as steps
from hasys.api.schema.node_steps.base import Handlers
from hasys.config import NodeConfig
from hasys.features.backups.steps.setup import access, databases, inspection, packages, sftp, shared_directory
from hasys.node import secret_transfer as transfer


def get_handlers(config: NodeConfig) -> Handlers:
    return dict(
        (
            steps.inspect.handled_by(partial(inspection.inspect, config)),
            steps.install.handled_by(partial(packages.install, config)),
            steps.create_key.handled_by(partial(transfer.create_key, config)),
            steps.export_secrets.handled_by(partial(transfer.export_secrets, config)),
            steps.import_secrets.handled_by(partial(transfer.import_secrets, config)),
            steps.discard_secrets.handled_by(partial(access.discard_secrets, config)),
            steps.read_host_key.handled_by(partial(sftp.read_host_key, config)),
            steps.connect.handled_by(partial(access.connect, config)),
            steps.set_mark.handled_by(shared_directory.set_mark),
            steps.has_mark.handled_by(shared_directory.has_mark),
            steps.remove_mark.handled_by(shared_directory.remove_mark),
            steps.prepare_database.handled_by(partial(databases.prepare_database, config)),
            steps.write_cipher.handled_by(partial(databases.prepare_database, config)),
            steps.list_files.handled_by(partial(access.list_files, config)),
        )
    )
