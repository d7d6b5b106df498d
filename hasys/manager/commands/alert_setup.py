"""The work of ``hasys manager alerts``: a web manager on this server, and fallback notifiers on the others."""

import os
import socket
import tempfile
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from urllib.parse import urlsplit

import click

from hasys.api.schema.kinds import Ref
from hasys.api.schema.node_steps import notifier_steps
from hasys.api.schema.node_steps.base import StepCall
from hasys.api.schema.prose_fields import get_prose
from hasys.api.schema.user_roles import Role
from hasys.cli.cluster_connection import run_with_client
from hasys.cli.cluster_context_selection import current_cluster_dir
from hasys.cli.confirmation import confirm
from hasys.cli.manager_rights import ManagerRights
from hasys.cli.output.printing import print_message
from hasys.cli.output_translation import warn
from hasys.manager.commands import alert_contact, manager_install_and_link
from hasys.manager.commands.manager_enrollment import enroll_in_directory
from hasys.manager.commands.manager_local_enrollment import LocalEnrollment, find_enrollments
from hasys.manager.data_directory import DataDirectory, default_data_directory
from hasys.manager.notifier.manager_and_peer_connections import call_manager
from hasys.manager.notifier.protocol import derive_setup_key, seal, unseal
from hasys.manager.protection.settings import load_protection
from hasys.manager.v1 import manager_pb2 as pb
from hasys.model.backup_setup import Envelope
from hasys.model.coded_messages import concat, msg
from hasys.model.errors import NotFound, Refused, Unavailable
from hasys.model.manager_protection import MANAGER_UNIT, format_endpoint
from hasys.node.certificates.pki import CertificateAuthority
from hasys.node.installation.manager_systemd_units import NOTIFIER_SERVICE
from hasys.node.membership.machine_verification import load_local_members
from hasys.util import envelopes, systemd
from hasys.workflows.manager_enrollment import NOTIFIER_PREFIX, notifier_name
from hasys.workflows.node_calls import CallError, call_step, reachable_servers
from hasys.workflows.progress import ignore_progress

_NOTIFIER_COUNT = 2
"""More notifiers would only spread the passwords of the contacts further."""
_CALL_TIMEOUT_SECONDS = 600.0
"""A test waits for the timeout of each recipient in turn."""


class AlertSetup:
    """Sets up the alerts of this server's cluster. A repetition completes an interrupted run."""

    def __init__(self, url: str) -> None:
        self._requested_url = url.rstrip("/")
        self._data_dir = DataDirectory(default_data_directory())
        members = load_local_members(current_cluster_dir().glob("*/node.yaml"))
        if not members:
            raise Refused(msg("alert_setup.not_a_member", "run this command on a server of the cluster"))
        self._local = members[0]
        self._has_manager = (systemd.UNIT_DIR / MANAGER_UNIT).exists()

    def apply(self, contact: pb.Contact | None, *, yes: bool) -> None:
        if not self._has_manager:
            self._check_no_other_manager()
            if contact is not None and contact.mail.shared:
                raise Refused(msg("alert_setup.mail_and_smtp", "specify both --mail ADDRESS and --smtp HOST"))
        authority, nodes = _load_authority(), self._select_nodes()
        self._print_plan(nodes)
        if not yes:
            confirm(default=True)
        if contact is not None and not contact.mail.shared:
            alert_contact.send_test(contact)
            print_message(msg("alert_setup.test_sent", "sent a test message from {node}", node=self._local.name))
        self._ensure_manager(authority)
        self._inherit_contacts(is_required=contact is None)
        if contact is not None:
            contact.page = self._url
        response = self._call(pb.AlertSetupRequest(contact=contact))
        contacts = response.contacts
        failures = self._test_manager() if contacts and (contact is None or contact.mail.shared) else []
        for node in nodes:
            try:
                self._install_notifier(node, authority, has_contacts=bool(contacts))
            except CallError as error:
                failures.append(concat("\n", str(error)))
        if failures:
            summary = msg(
                "alert_setup.incomplete",
                "some alerts would not arrive; fix the following, then run 'hasys manager alerts'",
            )
            raise Refused(concat(summary, *failures))
        if contacts:
            print_message(msg("alert_setup.done", "Alerts go to: {names}", names=", ".join(contacts)))
            if self._local.name not in response.notifiers:
                _warn_about_former_notifier()
        else:
            warn(
                msg(
                    "alert_setup.no_contacts",
                    "Nobody gets the alerts yet. Repeat this command with --mail, or add a contact at {url}",
                    url=f"{self._url}/notifications",
                )
            )

    def remove_notifiers(self, *, yes: bool) -> None:
        nodes = self._call(pb.AlertSetupRequest()).notifiers
        if nodes and not yes:
            print_message(
                msg("alert_setup.plan_removal", "The notifiers on {names} will be removed.", names=", ".join(nodes))
            )
            confirm(default=False)
        reachable = run_with_client(reachable_servers)
        for node in nodes:
            if node in reachable:
                _call_node(node, notifier_steps.remove())
            else:
                warn(msg("alert_setup.remove_by_hand", t"on {node}, run: hasys manager notifier install --remove"))
            self._revoke_notifier(node)
        self._warn_without_notifier()

    def _inherit_contacts(self, *, is_required: bool) -> None:
        """Give a manager without contacts those of a lost one, before the notifiers with the last copy are replaced."""
        state = self._call(pb.AlertSetupRequest())
        enrolled = () if state.contacts else _list_managers()
        servers = run_with_client(reachable_servers)
        former = [node for node in servers if notifier_name(node) in enrolled and node not in state.notifiers]
        for node in sorted(former, key=lambda node: node != self._local.name):
            try:
                settings = _fetch_settings(node)
                if not self._call(pb.AlertSetupRequest(inherited=settings, url=self._url)).contacts:
                    continue
            except (CallError, Unavailable) as error:
                problem = msg(
                    "alert_setup.inheritance_failed",
                    t"cannot take over the contacts of the notifier on {node}: {error}; correct that, or name new "
                    t"contacts with --mail and --smtp",
                )
                if is_required:
                    raise Refused(problem) from None
                warn(problem)
                continue
            print_message(msg("alert_setup.inherited", t"took over the contacts and rules of the notifier on {node}"))
            if node == self._local.name:  # It would send every alert a second time.
                _call_node(node, notifier_steps.remove())
                run_with_client(lambda cluster: cluster.delete(Ref("Manager", "", notifier_name(self._local.name))))
            return

    def _revoke_notifier(self, node: str) -> None:
        with suppress(NotFound):
            run_with_client(lambda cluster: cluster.delete(Ref("Manager", "", notifier_name(node))))
        self._call(pb.AlertSetupRequest(revoke=node))
        print_message(msg("cli_notifier.revoked", "The notifier on {member} is revoked.", member=node))

    def _check_no_other_manager(self) -> None:
        """Refuse to install a second manager, which would take the notifiers away from the first."""
        enrolled = _list_managers() - set(find_enrollments(self._data_dir.clusters_dir).values())
        if others := sorted(name for name in enrolled if not name.startswith(NOTIFIER_PREFIX)):
            raise Refused(
                msg(
                    "alert_setup.other_manager",
                    "this cluster already has the web manager {name}; run this command on its server, or if that is "
                    "gone, first run 'hasys manager revoke {name}'",
                    name=others[0],
                )
            )

    def _select_nodes(self) -> list[str]:
        if load_protection() is not None:  # The manager fails over, and its emergency instances report outages.
            return []
        others = [node for node in run_with_client(reachable_servers) if node != self._local.name]
        if not others:
            self._warn_without_notifier()
        return others[:_NOTIFIER_COUNT]

    def _warn_without_notifier(self) -> None:
        if load_protection() is None:
            warn(
                msg(
                    "alert_setup.no_notifier",
                    "No other server will report a failure of {node}. To change that, run 'hasys manager alerts' "
                    "while another server is up.",
                    node=self._local.name,
                )
            )

    def _print_plan(self, nodes: list[str]) -> None:
        if not self._has_manager:
            print_message(
                msg(
                    "alert_setup.plan_manager",
                    "The web manager will be installed on {node}, at TCP port 7443. It sends the alerts.",
                    node=self._local.name,
                )
            )
        if nodes:
            print_message(
                msg(
                    "alert_setup.plan_notifiers",
                    "A fallback notifier on {names} will send the alerts while {node} is down. It stores the passwords "
                    "of the contacts.",
                    names=", ".join(nodes),
                    node=self._local.name,
                )
            )

    def _ensure_manager(self, authority: CertificateAuthority) -> None:
        clusters_dir = self._data_dir.clusters_dir
        was_enrolled = bool(find_enrollments(clusters_dir))
        if not self._has_manager:
            ceiling = None if was_enrolled else "viewer"
            click.get_current_context().invoke(manager_install_and_link.install, start=True, ceiling=ceiling)
        elif load_protection() is None:
            systemd.start(MANAGER_UNIT)
        if not find_enrollments(clusters_dir):
            LocalEnrollment(authority, ManagerRights(Role.VIEWER, grant=True), None).apply(clusters_dir)
        if not was_enrolled:
            name = next(iter(find_enrollments(clusters_dir).values()))
            print_message(
                msg(
                    "alert_setup.read_only",
                    "The web manager can only view the cluster. To operate it there, run 'hasys manager ceiling {name} "
                    "operator'.",
                    name=name,
                )
            )

    def _test_manager(self) -> list[str]:
        """Have the manager send its test messages, and return a line for each failure."""
        node, tests = self._local.name, self._call(pb.AlertSetupRequest(test=True)).tests
        if any(test.sent for test in tests.values()):
            print_message(msg("alert_setup.test_sent", t"sent a test message from {node}"))
        return [
            concat(f"\n{node}: {name}: ", get_prose(test, "answer")) for name, test in tests.items() if not test.sent
        ]

    def _install_notifier(self, node: str, authority: CertificateAuthority, *, has_contacts: bool) -> None:
        key = _call_node(node, notifier_steps.prepare(self._url))
        with tempfile.TemporaryDirectory() as scratch:
            directory, rights = Path(scratch, "client"), ManagerRights(Role.VIEWER, grant=False)
            enroll_in_directory(authority, notifier_name(node), rights, lambda _: directory, ignore_progress)
            files = {file.name: file.read_text("utf-8") for file in directory.iterdir()}
        files[notifier_steps.TOKEN_ENTRY] = self._call(pb.AlertSetupRequest(invite=node, url=self._url)).token
        _call_node(node, notifier_steps.install(Envelope(key, envelopes.seal(key, files))))
        print_message(msg("alert_setup.notifier_started", t"started the fallback notifier on {node}"))
        if has_contacts:
            _call_node(node, notifier_steps.send_tests())
            print_message(msg("alert_setup.test_sent", t"sent a test message from {node}"))

    @cached_property
    def _url(self) -> str:
        """The manager's URL. An address replaces this machine's name, which the other servers may not resolve."""
        if self._requested_url:
            return self._requested_url
        own = urlsplit(self._data_dir.url_file.read_text("utf-8").strip())
        if own.hostname != socket.gethostname().lower():
            return own.geturl()
        return f"https://{format_endpoint(self._local.me.addresses[0], own.port or 443)}"

    def _call(self, request: pb.AlertSetupRequest) -> pb.AlertSetupResponse:
        response = None
        if enrollments := find_enrollments(self._data_dir.clusters_dir):
            key, request.cluster = derive_setup_key(self._data_dir.path), min(enrollments)
            sealed = pb.Sealed(content=seal(key, request))
            response = unseal(
                key, call_manager(self._url, "Setup/Alerts", sealed, _CALL_TIMEOUT_SECONDS), pb.AlertSetupResponse
            )
        if response is None:
            raise Refused(msg("alert_setup.no_manager", "run this command on the server that has the web manager"))
        return response


def _list_managers() -> set[str]:
    return {obj.manager.metadata.name for obj in run_with_client(lambda cluster: cluster.list("Manager")).objects}


def _fetch_settings(node: str) -> pb.NotifierSettings:
    """Return the contacts and rules of a node's notifier, which are empty if it has none."""
    key = os.urandom(envelopes.KEY_BYTES)
    sealed = _call_node(node, notifier_steps.export(envelopes.public_key(key)))
    content = envelopes.unseal(key, sealed)[notifier_steps.SETTINGS_ENTRY] if sealed else ""
    return pb.NotifierSettings.FromString(bytes.fromhex(content))


def _warn_about_former_notifier() -> None:
    """Report the notifier of a lost manager. It is not removed, because it may have contacts that the new one lacks."""
    if (systemd.UNIT_DIR / NOTIFIER_SERVICE.unit).exists():
        warn(
            msg(
                "alert_setup.former_notifier",
                "This server still has the fallback notifier of another web manager, so alerts may arrive twice. To "
                "remove it, run 'hasys manager notifier install --remove'.",
            )
        )


def _load_authority() -> CertificateAuthority:
    directory = current_cluster_dir() / "ca"
    if not (directory / "ca.key").is_file():
        raise Refused(
            msg(
                "alert_setup.no_ca_key",
                "this server does not have the CA key; run this command on the first server, or run 'hasys "
                "cluster cert fetch-ca' here",
            )
        )
    return CertificateAuthority.load(directory)


def _call_node[Reply](node: str, call: StepCall[Reply]) -> Reply:
    return run_with_client(lambda cluster: call_step(cluster, node, call, "hasys manager alerts"))
