"""Leave out the parameters that an agent never reads.

Pacemaker passes any parameter, so old configurations keep misspelled and obsolete ones, which hasys would refuse.
"""

from __future__ import annotations

import re
from collections.abc import Callable

from hasys.importing.pacemaker.model import Resource
from hasys.importing.pacemaker.report import Severity
from hasys.importing.pacemaker.resources import Translation, parameters_of
from hasys.model.coded_messages import msg
from hasys.ocf.parameters import GENERIC_PARAMETERS

AgentReader = Callable[[str], str | None]
"""Returns the source of an OCF agent together with its libraries, or None if that is not available."""


def drop_unread_parameters(primitive: Resource, translation: Translation, read_agent: AgentReader) -> None:
    """Remove and report each parameter that the agent neither declares nor mentions as a variable."""
    source = read_agent(primitive.agent) if translation.kind == "OcfResource" else None
    if source is None:
        return
    for parameters in (translation.spec.get("parameters", {}), translation.secrets):
        for name in [name for name in parameters if name not in GENERIC_PARAMETERS]:
            if not re.search(rf"""(OCF_RESKEY_|<parameter\s[^>]*?name=["']){re.escape(name)}\b""", source):
                del parameters[name]
                reason = msg("pacemaker_import.unread_parameter", "the agent on this machine has no such parameter")
                translation.report.omit(
                    parameters_of(primitive)[name].line, f"{primitive.id} {name}", reason, Severity.SETTING
                )
    if translation.spec.get("parameters") == {}:
        del translation.spec["parameters"]
