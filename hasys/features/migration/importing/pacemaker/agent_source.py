"""Leave out the parameters that an agent never reads, and report an agent that calls Pacemaker's commands.

Pacemaker passes any parameter, so old configurations keep misspelled and obsolete ones, which hasys would refuse.
"""

import re
from collections.abc import Callable, Sequence

from hasys.api.schema.kinds.ocf_resource import PROCESS_AGENTS, is_standard_agent
from hasys.features.migration.importing.pacemaker.model import Resource
from hasys.features.migration.importing.pacemaker.report import Severity
from hasys.features.migration.importing.pacemaker.resources import Translation, parameters_of
from hasys.model.coded_messages import msg
from hasys.ocf.parameters import GENERIC_PARAMETERS

AgentReader = Callable[[str], str | None]
"""Returns the source of an OCF agent together with its libraries, or None if that is not available."""
CommandFinder = Callable[[str], Sequence[str]]
"""Returns the commands of Pacemaker that an OCF agent calls."""

_INDEPENDENT_AGENTS = PROCESS_AGENTS | {"SAPInstance", "Stateful", "VirtualDomain", "Xen", "db2"}
"""The agents that need Pacemaker's commands only for a promotion, a migration or a rule."""


def report_pacemaker_commands(primitive: Resource, translation: Translation, find_commands: CommandFinder) -> None:
    """Report an agent that calls a command of Pacemaker. hasys answers those only for a promotable resource."""
    is_plain = translation.kind == "OcfResource" and not translation.spec.get("promotable")
    if (
        is_plain
        and not is_standard_agent(primitive.agent, _INDEPENDENT_AGENTS)
        and (names := find_commands(primitive.agent))
    ):
        reason = msg(
            "pacemaker_import.calls_pacemaker",
            "its agent calls {names}, which fail without Pacemaker; check that it works without them",
            names=", ".join(names),
        )
        translation.report.omit(primitive.line, primitive.id, reason, Severity.CONSTRAINT)


def drop_unread_parameters(primitive: Resource, translation: Translation, read_agent: AgentReader) -> None:
    """Remove and report each parameter that the agent neither declares nor mentions as a variable."""
    source = read_agent(primitive.agent) if translation.kind == "OcfResource" else None
    if source is None:
        return
    # An agent of another provider may read the variable in a program or a library that was not searched.
    severity = Severity.SETTING if primitive.provider in ("heartbeat", "pacemaker", "linbit") else Severity.CONSTRAINT
    for parameters in (translation.spec.get("parameters", {}), translation.secrets):
        for name in [name for name in parameters if name not in GENERIC_PARAMETERS]:
            if not re.search(rf"""(OCF_RESKEY_|<parameter\s[^<>]*?name=["']){re.escape(name)}\b""", source):
                del parameters[name]
                reason = msg("pacemaker_import.unread_parameter", "the agent on this machine has no such parameter")
                translation.report.omit(parameters_of(primitive)[name].line, f"{primitive.id} {name}", reason, severity)
    if translation.spec.get("parameters") == {}:
        del translation.spec["parameters"]
