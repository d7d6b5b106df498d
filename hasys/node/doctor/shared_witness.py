"""Check the shared witness of this machine: its service, its clusters, their certificates and the firewall."""

from collections.abc import Iterable
from dataclasses import replace

from hasys.model.coded_messages import concat, msg
from hasys.node.doctor.firewall import check_firewall
from hasys.node.doctor.host_checks import BAD, GOOD, WARN, Finding, check_certificate
from hasys.node.shared_witness import registry as states
from hasys.node.shared_witness import service
from hasys.node.shared_witness.registry import Registry

_CHECK = "shared witness"


def check_shared_witness() -> Iterable[Finding]:
    """Yield a summary and one finding per problem, or nothing if this machine has no shared witness."""
    registry = Registry()
    try:
        statuses = registry.statuses()
    except PermissionError:  # The check for root reports this.
        return
    if not statuses:
        return
    if not registry.is_running():
        detail = msg("doctor.shared_witness_stopped", "not running")
        yield Finding(BAD, _CHECK, detail, f"systemctl enable --now {service.UNIT}")
    else:
        unready = [status for status in statuses if status.state != states.READY]
        summary = msg(
            "doctor.shared_witness_summary",
            "{ready} of {count} clusters are Ready",
            ready=len(statuses) - len(unready),
            count=len(statuses),
        )
        yield Finding(GOOD, _CHECK, summary)
        for status in unready:
            yield Finding(
                BAD if status.state in (states.FAILED, states.HUNG) else WARN,
                _CHECK,
                concat(status.name, ": ", status.state, status.message and concat(" (", status.message, ")")),
                msg("doctor.shared_witness_advice", t"{status.name}: see 'hasys help shared-witness'"),
            )
    configs = registry.configs()
    for name, config in configs.items():
        for check, file in (("node certificate", config.certificate), ("authority", config.ca)):
            if (finding := check_certificate(check, file)).state != GOOD:
                yield replace(finding, detail=concat(name, ": ", finding.detail))
    members = {(c.me.api_port, c.me.raft_port, c.me.lease_port): c.me for c in configs.values()}
    yield from filter(None, map(check_firewall, members.values()))
