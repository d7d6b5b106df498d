"""The control of the life-cycle test: a server without hasys that runs the same services for the same clients."""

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
        self._script, self._workloads = data / f"{name}.boot", workloads
        self._script.touch()
        host = _HOST_OFFSET + cluster.machine(node).spec.host
        self.machine = cluster.lab.machine(name, host, ("sh", str(self._script)))
        self._logs = {workload.name: data / f"acknowledged-{workload.name}-{name}" for workload in workloads}

    def install(self) -> None:
        """Install and start the services. Several controls may do this at once."""
        commands = [shlex.join(workload.install_unclustered(self.machine)) for workload in self._workloads]
        self._script.write_text("".join(f"while :; do {line}; sleep 1; done &\n" for line in commands) + "wait\n")

    def start_clients(self) -> None:
        for workload in self._workloads:
            workload.start_client(self._logs[workload.name], self.machine.address())

    def acknowledgements(self, workload: Workload) -> list[float]:
        return recent_acknowledgements(self._logs[workload.name])
