"""Enroll a web manager that runs on a node in that node's own cluster, without a token."""

from dataclasses import dataclass
from pathlib import Path

import click

from hasys.cli import manager_rights
from hasys.cli.cluster_context_selection import context_path, current_cluster_dir
from hasys.cli.manager_rights import CEILINGS, ManagerRights
from hasys.cli.output_translation import translate, warn
from hasys.manager.commands.manager_enrollment import enroll_in_directory, unused_settings_directory
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.node.certificates.pki import CertificateAuthority, common_name, organizational_unit, read_certificate
from hasys.util.certificate_validity import is_same_cluster

_NO_ENROLLMENT = "none"


@dataclass(frozen=True, slots=True)
class LocalEnrollment:
    """An enrollment to which the cluster's administrator has agreed."""

    authority: CertificateAuthority
    rights: ManagerRights
    name: str | None
    """The name under which the manager is already enrolled, if any."""

    def apply(self, clusters_dir: Path) -> None:
        """Issue the manager's certificate into its directory of clusters, where a running manager finds it."""
        enroll_in_directory(
            self.authority, self.name, self.rights, lambda cluster: unused_settings_directory(clusters_dir, cluster)
        )


def plan_local_enrollment(clusters_dir: Path, ceiling: str | None, yes: bool) -> LocalEnrollment | None:
    """Decide whether to enroll the manager in this machine's cluster, and obtain the consent. Nothing is changed.

    Without ``ceiling``, only an answer on a terminal enrolls the manager, so that a script never grants rights that it
    did not name.
    """
    if ceiling is None and not context_path().exists():
        return None
    ca = current_cluster_dir() / "ca"
    name = next(iter(find_enrollments(clusters_dir).values()), None)
    if ceiling is None and name is not None:
        return None
    if not (ca / "ca.key").is_file():
        advice = msg(
            "cli_manager.local_no_ca_key",
            "this server cannot add its cluster to the manager, because it does not have the CA key; run 'hasys "
            "cluster cert fetch-ca' and repeat this command, or use 'hasys manager invite' on a server that has "
            "the key",
        )
        if ceiling is not None:
            raise ConfigRefused(advice)
        warn(advice)
        return None
    if ceiling is not None:
        manager_rights.confirm_ceiling(CEILINGS[ceiling], yes)
    elif (ceiling := _ask_for_ceiling()) == _NO_ENROLLMENT:
        warn(
            msg(
                "cli_manager.local_not_enrolled",
                "this node's cluster was not added to the manager; to add it, repeat this command with --ceiling",
            )
        )
        return None
    return LocalEnrollment(CertificateAuthority.load(ca), ManagerRights(CEILINGS[ceiling], grant=True), name)


def _ask_for_ceiling() -> str:
    if not manager_rights.is_interactive():
        return _NO_ENROLLMENT
    warn(
        msg(
            "cli_manager.local_ceiling_intro",
            "The manager can show this node's cluster. Its ceiling is the highest role that any user has through it, "
            "and its administrators get that role.",
        )
    )
    manager_rights.warn_about_admin_ceiling()
    question = translate(msg("cli_manager.ask_ceiling", "Ceiling"), err=True)
    return str(click.prompt(question, type=click.Choice((*reversed(CEILINGS), _NO_ENROLLMENT)), err=True))


def find_enrollments(clusters_dir: Path) -> dict[str, str]:
    """Return the manager's name in this machine's cluster, by the ID of that cluster. Empty if it is not enrolled."""
    names = {}
    for file in sorted(clusters_dir.glob("[!.]*/ca.crt")):
        if is_same_cluster(file, current_cluster_dir() / "client" / "ca.crt"):
            certificate = read_certificate(file.with_name("client.crt"))
            if organizational_unit(certificate) == "manager":
                names[file.parent.name] = common_name(certificate)
    return names
