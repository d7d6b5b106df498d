"""Query and change the Pacemaker on this node through its command-line tools.

The methods block, and raise ``Refused`` on failure.
"""

import tempfile
from pathlib import Path

from hasys.features.migration.adoption.pacemaker.cib import (
    MAINTENANCE,
    MARKER,
    Action,
    Cib,
    ClusterStatus,
    parse_actions,
)
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused
from hasys.util import commands

CIB_FILE = Path("/var/lib/pacemaker/cib/cib.xml")
TIMEOUT_SECONDS = 30.0


def _run(*command: str) -> str:
    return commands.run(command, timeout=TIMEOUT_SECONDS).stdout


class PacemakerTools:
    """The Pacemaker on this node."""

    def read_cib(self) -> Cib:
        return Cib(_run("cibadmin", "--query"))

    def read_saved_cib(self) -> Cib:
        """Return the CIB with which Pacemaker would start on this node."""
        try:
            return Cib(CIB_FILE.read_bytes())
        except OSError as error:
            raise Refused(
                msg(
                    "pacemaker_adoption.no_saved_cib",
                    "cannot read {path}: {cause}",
                    path=CIB_FILE,
                    cause=error.strerror,
                )
            ) from None

    def read_status(self) -> ClusterStatus:
        return ClusterStatus(_run("crm_mon", "--output-as=xml", "--inactive"))

    def is_idle(self, coordinator: str) -> bool:
        """Return whether the DC neither plans nor executes a transition."""
        return bool(coordinator) and "S_IDLE" in _run("crmadmin", "--status", coordinator)

    def plan_actions(self, cib: Cib) -> list[Action]:
        """Return what Pacemaker's scheduler would do with this CIB. The cluster is not involved."""
        try:
            with tempfile.TemporaryDirectory(prefix="hasys-") as directory:  # The CIB may contain passwords.
                source, graph = Path(directory, "cib.xml"), Path(directory, "graph.xml")
                source.write_text(cib.to_xml(), encoding="utf-8")
                _run("crm_simulate", "--quiet", "--xml-file", str(source), "--save-graph", str(graph))
                return parse_actions(graph.read_text(encoding="utf-8"))
        except OSError as error:
            raise Refused(f"crm_simulate: {error}") from None

    def enter_maintenance(self, cib: Cib) -> None:
        _run("cibadmin", "--modify", "--allow-create", "--scope", "crm_config", "--xml-text", cib.render_pause())

    def leave_maintenance(self, previous_value: str) -> None:
        """Restore the property, which was absent if ``previous_value`` is empty, and then remove the marker."""
        _run(
            "crm_attribute", "--name", MAINTENANCE, *(("--update", previous_value) if previous_value else ("--delete",))
        )
        _run("cibadmin", "--delete", "--scope", "crm_config", "--xml-text", f'<cluster_property_set id="{MARKER}"/>')

    def set_transient_attribute(self, name: str, value: str) -> None:
        """Set an attribute of this node, bypassing any delay that an agent has given it."""
        _run("attrd_updater", "--name", name, "--update-both", value, "--delay", "0")

    def probe_again(self, resource: str) -> None:
        """Make Pacemaker forget where a resource runs, and probe for it on every node."""
        _run("crm_resource", "--refresh", "--resource", resource)
