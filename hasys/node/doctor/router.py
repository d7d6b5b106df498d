"""Check the router of a node under the ``gateway`` policy."""

from collections.abc import Iterator

from hasys.config import NodeConfig
from hasys.linux.virtual_platform import find_virtual_platform
from hasys.model.coded_messages import join_texts, msg
from hasys.model.errors import Refused
from hasys.model.two_node_assumptions import VIRTUAL_GATEWAY_REMEDY, describe_virtual_risk
from hasys.node.creation.router_check import RouterNotTested, check_router
from hasys.node.doctor.host_checks import BAD, GOOD, WARN, Finding

_CHECK = "router"


def check_configured_router(config: NodeConfig) -> Iterator[Finding]:
    """Yield the result of the router test, or nothing if the node has no router."""
    if not config.router:
        return
    if config.me.runs_groups and (risk := describe_virtual_risk(config.policy, {config.name: find_virtual_platform()})):
        yield Finding(WARN, _CHECK, risk, VIRTUAL_GATEWAY_REMEDY)
    try:
        report = check_router(config.router, config.members, config.me)
    except RouterNotTested as error:
        yield Finding(WARN, _CHECK, str(error), msg("doctor.router_not_tested", "run this command as root"))
    except Refused as error:
        fix = msg("doctor.router_unusable", "no group fails over automatically; see 'hasys help two-servers'")
        yield Finding(BAD, _CHECK, str(error), fix)
    else:
        yield Finding(WARN if report.warnings else GOOD, _CHECK, report.summary, join_texts("; ", report.warnings))
