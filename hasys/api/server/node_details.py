"""Collect the response of ``Nodes.Describe`` from the files of this machine."""

from contextlib import suppress

from hasys.api.schema.prose_fields import set_prose
from hasys.config import NodeConfig
from hasys.config.state.rolling_plan import PlanFile
from hasys.model.errors import Refused
from hasys.model.secret_patterns import redact_lines
from hasys.util.certificate_validity import read_validity
from hasys.v1 import api_pb2 as api


def describe_machine(config: NodeConfig) -> api.DescribeNodeResponse:
    """Return the machine's certificate dates and its last rolling run. Unreadable parts are left out."""
    cluster_dir = config.path.parent.parent
    response = api.DescribeNodeResponse(node=config.name)
    with suppress(Refused, OSError):
        response.has_ca_key = (cluster_dir / "ca" / "ca.key").is_file()
        for field, file in ((response.certificate_ends, config.certificate), (response.ca_ends, config.ca)):
            field.FromSeconds(int(read_validity(file).not_after))
    with suppress(Refused, OSError):
        if (run := describe_rolling_run(PlanFile(cluster_dir / "client" / "client.yaml"))) is not None:
            response.rolling.CopyFrom(run)
    return response


def describe_rolling_run(file: PlanFile) -> api.RollingView | None:
    """Return the progress of the run that ``file`` records, or None if there is none."""
    was_locked = file.is_locked()  # A run may end or begin while the plan is read, so the lock is tested twice.
    if (plan := file.load()) is None:
        return None
    if plan.is_finished:
        state = "Finished"
    elif was_locked or file.is_locked():
        state = "Running"
    else:
        state = "Resuming" if plan.resumes_at_boot and not plan.error else "Stopped"
    view = api.RollingView(
        state=state,
        command=plan.command,
        done=plan.done,
        node=plan.node,
        step=plan.step,
        pending=plan.pending,
        output=redact_lines(plan.output),
    )
    view.updated.FromNanoseconds(file.path.stat().st_mtime_ns)
    set_prose(view, message=plan.waiting if state == "Running" else plan.error)
    return view
