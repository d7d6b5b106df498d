"""The ``hasys join`` command, which makes this machine the member that a join token was issued for."""

import os
from pathlib import Path

import click

from hasys.api.join.client import JoinOffer
from hasys.api.join.token import parse_token
from hasys.cli.output_translation import echo, warn
from hasys.cli.router_setup import ACCEPT_LOSS_OPTION, check_new_node
from hasys.config import NodeConfig
from hasys.config.arbiter import DISK
from hasys.guard.arbiter_storage import StorageSlot
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import HasysError, Refused
from hasys.node.certificates.renewal import find_local_ca
from hasys.node.doctor.arbiter import check_sharing, lock_lifetime_of, probe_storage
from hasys.node.doctor.host_checks import BAD, GOOD, require_supported_machine
from hasys.node.doctor.router import check_configured_router
from hasys.node.installation import systemd_unit_installer
from hasys.node.installation.systemd_unit_installer import install_service
from hasys.node.membership.join import JoinAttempt
from hasys.node.membership.join_summary import describe_member, wait_for_cluster
from hasys.node.shared_witness import installation
from hasys.node.shared_witness.registry import Registry
from hasys.util import grpc_event_loop, systemd
lazy from hasys.node.certificates.ca_distribution import fetch_ca


@click.command()
@click.argument("token", required=False)
@click.option(
    "--base-dir",
    "home",
    type=click.Path(path_type=Path),
    metavar="DIR",
    help="Directory for keys and data. Default: /etc/hasys/CLUSTER.",
)
@click.option("--no-ca", is_flag=True, help="Do not copy the key of the cluster's CA to this server.")
@ACCEPT_LOSS_OPTION
def join(token: str | None, home: Path | None, no_ca: bool, accept_loss: bool) -> None:
    """Join this machine to a cluster.

    'hasys init', 'hasys node invite' and 'hasys node add' print the command to run here. It fetches the keys and
    settings of the member that TOKEN was issued for, installs the service and starts it. If it is interrupted, run it
    again to resume. If you omit TOKEN, the command prompts for it, which keeps it out of the process list.

    A voting server, or an observer at a remote site, also receives the key of the certificate authority (CA), so that
    it can replace any other member.
    """
    parsed_token = parse_token(token or click.prompt("Token"))
    if home is None and os.geteuid() != 0:
        raise Refused(
            msg(
                "cli_join.root_required",
                "only root can install the service of a node; run this command as root or with sudo",
            )
        )

    def check_config(offer: JoinOffer, config: NodeConfig) -> None:
        # A cluster that already has a virtual node runs the risk anyway, and must be able to get its second one.
        check_new_node(config, accepts_loss=accept_loss or offer.from_virtual)

    config = JoinAttempt(
        parsed_token, home, warn, installation.local_witnesses, require_supported_machine, check_config
    ).run()
    _report_router(config)
    if not no_ca and config.me.is_administration_server and find_local_ca(config) is None:
        _copy_ca_key(config, parsed_token.address)
    _check_arbiter_storage(config)
    _start_member(config)


def _check_arbiter_storage(config: NodeConfig) -> None:
    """Raise :class:`Refused` unless this node can use the cluster's share or bucket, if it has one."""
    if config.arbiter is None or config.arbiter.kind == DISK:
        return
    try:
        result = probe_storage(StorageSlot.from_config(config), config.members, lock_lifetime_of(config))
    except Refused as error:
        raise Refused(
            msg("cli_join.arbiter_unusable", t"this node cannot use the arbiter: {error}. Then run this command again")
        ) from None
    for warning in result.warnings:
        warn(msg("cli_member.warning", "warning: {message}", message=warning))


def _report_arbiter_sharing(config: NodeConfig) -> None:
    """Print whether the two running nodes read each other's writes on the cluster's share or bucket, if it has one."""
    if config.arbiter is None or config.arbiter.kind == DISK:
        return
    finding = check_sharing(StorageSlot.from_config(config), lock_lifetime_of(config))
    line = msg(
        "arbiter_disk.error", "arbiter: {error}", error=join_texts("; ", filter(None, (finding.detail, finding.fix)))
    )
    if finding.state == BAD:
        raise Refused(line)
    (echo if finding.state == GOOD else warn)(line)


def _copy_ca_key(config: NodeConfig, inviter: str) -> None:
    """Copy the CA key from the member with the address ``inviter``. A failure does not prevent the join."""
    try:
        source = grpc_event_loop.run(
            fetch_ca(config, [member for member in config.members if inviter in member.addresses])
        )
    except (HasysError, OSError) as error:
        warn(
            msg(
                "cli_join.ca_not_copied",
                t"warning: the CA key was not copied: {error}; run 'hasys cluster cert fetch-ca' here later",
            )
        )
        return
    if source:
        directory = config.path.parent.parent / "ca"
        echo(msg("cli_cert.ca_copied", "copied the CA key from {node} to {path}", node=source, path=directory))


def _report_router(config: NodeConfig) -> None:
    """Print the result of the router test. A failure does not prevent the join, because the cluster stays safe."""
    for finding in check_configured_router(config):
        if finding.fix:
            text = join_texts("; ", (finding.detail, finding.fix))
            warn(msg("cli_member.warning", "warning: {message}", message=text))
        else:
            echo(finding.detail)


def _start_member(config: NodeConfig) -> None:
    """Install and start the member's service, or print how to start it if systemd is not running."""
    echo(describe_member(config))
    if installation.should_share(config, unit_dir := systemd_unit_installer.UNIT_DIR):
        installation.share(config, unit_dir, start=True, on_progress=echo, on_warning=warn)
        if Registry().is_running():
            echo(wait_for_cluster(config))
        return
    if not systemd.is_running():
        verb = "node" if config.me.runs_groups else "witness"
        echo(
            msg(
                "cli_join.no_systemd",
                t"systemd is not running on this machine; start hasys with: hasys {verb} run --config {config.path}",
            )
        )
        return
    install_service(config.path, start=True, on_progress=echo, on_warning=warn)
    echo(wait_for_cluster(config))
    _report_arbiter_sharing(config)
