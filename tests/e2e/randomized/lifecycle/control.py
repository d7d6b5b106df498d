"""The control of the life-cycle test: a server without hasys that runs the same services for the same clients."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from tests.e2e.randomized.lifecycle.workloads import Workload, recent_acknowledgements
from tests.support.lab.instrumented import Cluster

_HOST_OFFSET = 50


class Control:
    """The unclustered twin of one node. It gets every fault of that node, and restarts its services like systemd."""

    def __init__(self, cluster: Cluster, node: str, workloads: Sequence[Workload]) -> None:
        name, data = f"solo-{node}", cluster.lab.record.data
        (cluster.folder / name).mkdir()  # This becomes its system disk.
        script = data / f"{name}.boot"
        script.touch()
        self.machine = cluster.lab.machine(name, _HOST_OFFSET + cluster.machine(node).spec.host, ("sh", str(script)))
        commands = [shlex.join(workload.install_unclustered(self.machine)) for workload in workloads]
        script.write_text("".join(f"while :; do {command}; sleep 1; done &\n" for command in commands) + "wait\n")
        self._logs = {workload.name: data / f"acknowledged-{workload.name}-{name}" for workload in workloads}
        for workload in workloads:
            workload.start_client(self._logs[workload.name], self.machine.address())

    def acknowledgements(self, workload: Workload) -> list[float]:
        return recent_acknowledgements(self._logs[workload.name])
