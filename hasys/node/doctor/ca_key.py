"""The check of ``hasys doctor`` that the CA key would survive the loss of a server."""

from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused
from hasys.node.certificates.ca_distribution import CaSurvey, survey_servers
from hasys.node.certificates.renewal import find_local_ca
from hasys.node.doctor.host_checks import GOOD, WARN, Finding
from hasys.util import grpc_event_loop

_CHECK = "CA key"


def check_ca_key(config: NodeConfig) -> Finding | None:
    """Check that at least two servers have the CA key. Return None on a member that cannot query the others."""
    if not config.me.is_administration_server:
        return None
    try:
        survey = grpc_event_loop.run(survey_servers(config))
    except ConfigRefused:
        return None
    return evaluate_survey(config.name, survey, has_local_key=find_local_ca(config) is not None)


def evaluate_survey(node: str, survey: CaSurvey, *, has_local_key: bool) -> Finding:
    """Return the finding for the other servers' responses and the state of the local server ``node``."""
    holders = sorted([*([node] if has_local_key else []), *(member.name for member in survey.holders)])
    candidates = [*([] if has_local_key else [node]), *survey.without_key, *survey.errors]
    if len(holders) > 1 or (holders and not candidates):
        return Finding(GOOD, _CHECK, msg("doctor.ca_key_holders", "on {names}", names=", ".join(holders)))
    if holders:
        detail = msg("doctor.ca_key_single", "only on {node}", node=holders[0])
        fix = msg(
            "doctor.ca_key_fetch",
            "without the key, {holder} could not be replaced after a failure; run 'hasys cluster cert fetch-ca' on "
            "{node}",
            holder=holders[0],
            node=candidates[0],
        )
    else:
        detail = msg("doctor.ca_key_none", "on no server")
        fix = msg(
            "doctor.ca_key_elsewhere",
            "make sure that you have the CA directory elsewhere; it is needed to replace members and to renew "
            "certificates",
        )
    if survey.errors:
        detail += msg("doctor.ca_key_unknown", "; no response from {names}", names=", ".join(survey.errors))
    return Finding(WARN, _CHECK, detail, fix)
