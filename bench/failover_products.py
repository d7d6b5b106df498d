"""Provide a common interface to the products of the failover benchmark: hasys, keepalived and Pacemaker.

Each product manages one address on the machines n1 and n2 of its own lab. hasys and Pacemaker also have a third voter,
w.
"""

import signal
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from functools import partial

from bench import keepalived, pacemaker
from hasys.lab.cluster import Cluster, address_manifest, group_manifest
from hasys.lab.instruments import Probe, Watch
from hasys.lab.lab import Lab
from hasys.lab.shell import LabError, until
from tests.support.lab import booted
from tests.support.lab.etcd_cluster import EtcdCluster, EtcdLab

VIP = "10.77.0.100"
NODES = ("n1", "n2")


class FailoverProduct(ABC):
    """A product that keeps one address on one of two machines."""

    name: str
    faults: tuple[str, ...]
    """The faults to inject into this product, in order."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.start()
        self.watch: Watch = lab.watch([VIP], NODES)
        self.probe: Probe = lab.probe(VIP)
        self.probe.wait_answer(60)

    @abstractmethod
    def start(self) -> None:
        """Boot the machines and set up the product."""

    @abstractmethod
    def stabilize(self) -> str:
        """Undo the last fault, wait until the product can survive another, and return the name of the Active."""

    @abstractmethod
    def switchover(self, active: str) -> None:
        """Move the address away from the Active with the product's planned procedure.

        Depending on the product, this returns when the move has been requested or when it is complete.
        """

    def inject_fault(self, fault: str, active: str) -> None:
        """Inject a fault into the Active. Raise :class:`KeyError` if the fault is unknown."""
        machine = self.lab.machines[active]
        actions: dict[str, Callable[[], object]] = {
            "power loss": partial(self.lab.power_off, active),
            "silent drop": machine.drop,
            "switchover": partial(self.switchover, active),
            **{f"kill {role}": partial(machine.kill, role, signal.SIGKILL) for role in _ROLES},
        }
        actions[fault]()

    def _wait_single_holder(self) -> str:
        until(lambda: len(self.watch.holders(VIP)) == 1, 30, f"one holder of {VIP}")
        return self.watch.holders(VIP)[0]


_ROLES = ("agent", "store", "node", "guard")


class Hasys(FailoverProduct):
    """hasys with a witness and both networks. It uses the default profile unless another is given."""

    faults: tuple[str, ...] = (
        "power loss", "silent drop", "switchover", "kill agent", "kill store", "kill guard", "kill node",
    )  # fmt: skip

    def __init__(
        self, lab: Lab, profile: str = "default", timing: Sequence[str] = (), *, systemd: bool = False
    ) -> None:
        """Start the cluster.

        ``timing`` holds overrides of the profile, such as ``ttl=400ms``. With ``systemd``, each process is a service of
        the machine's systemd, as after ``hasys install``.
        """
        self._systemd = systemd
        if systemd:
            self.faults = tuple(fault for fault in self.faults if fault != "kill node")
        variant = ", ".join(
            (*(() if profile == "default" else (profile,)), *timing, *(("under systemd",) if systemd else ()))
        )
        self.name = f"hasys ({variant})" if variant else "hasys"
        self.cluster = self._create_cluster(lab, profile)
        self._timing = dict(setting.split("=", 1) for setting in timing)
        super().__init__(lab)

    def _create_cluster(self, lab: Lab, profile: str) -> Cluster:
        return Cluster(lab, profile=profile)

    def start(self) -> None:
        if self._systemd:
            booted.start(self.cluster)
        else:
            self.cluster.start()
        self.cluster.wait_ready()
        if self._timing:
            self.cluster.retime(self._timing)
        self.cluster.apply(group_manifest() + address_manifest(f"{VIP}/24"))
        self.cluster.wait_redundant("web")

    def stabilize(self) -> str:
        self.cluster.restore()
        return self.cluster.wait_redundant("web")

    def switchover(self, active: str) -> None:
        self.cluster.hasys("switchover", "web")


class HasysOnEtcd(Hasys):
    """hasys with its state in etcd. Each machine runs an etcd server with etcd's default timings."""

    faults = ("power loss", "silent drop", "switchover")

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab, "wan")
        self.name = "hasys on etcd"

    def _create_cluster(self, lab: Lab, profile: str) -> Cluster:
        assert isinstance(lab, EtcdLab)
        return EtcdCluster(lab)


class Keepalived(FailoverProduct):
    """keepalived with its default settings. A switchover consists of stopping it on the Active."""

    faults = ("power loss", "silent drop", "switchover")

    def __init__(self, lab: Lab, interval: float) -> None:
        self.name = f"keepalived, adverts each {interval:g} s"
        self._interval = interval
        super().__init__(lab)

    def start(self) -> None:
        keepalived.start(self.lab, {n: i for i, n in enumerate(NODES, start=1)}, f"{VIP}/24", self._interval)

    def stabilize(self) -> str:
        self.lab.heal()
        for name in NODES:
            if not self.lab.machines[name].on:
                self.lab.power_on(name)
                until(partial(self._is_backup, name), 10, f"keepalived on {name}")
                time.sleep(3 * self._interval)  # it reacts to a resignation only after it has seen adverts
        active = self._wait_single_holder()
        # After a period with two masters, the client may still send to the one that has resigned.
        self.lab.client.run("ip", "neighbor", "flush", "to", VIP)
        self.probe.wait_answer(10, since=time.monotonic())
        return active

    def _is_backup(self, name: str) -> bool:
        """Return whether keepalived has entered the BACKUP state since its last start, and so can take over."""
        since_start = self.lab.machines[name].tail(100).rpartition("Starting Keepalived")[2]
        return "Entering BACKUP STATE" in since_start

    def switchover(self, active: str) -> None:
        self.lab.shutdown(active, keepalived.ROLE)


class Pacemaker(FailoverProduct):
    """Pacemaker with both networks and a third node that only votes."""

    faults = ("power loss", "silent drop", "switchover")

    def __init__(self, lab: Lab, token: int | None) -> None:
        self.name = f"Pacemaker, token {token} ms" if token else "Pacemaker"
        self._token = token
        super().__init__(lab)

    def start(self) -> None:
        problem = pacemaker.missing_requirement()
        if problem:
            raise LabError(problem)
        hosts = {n: i for i, n in enumerate(NODES, start=1)}
        self._cluster = pacemaker.PacemakerCluster(self.lab, hosts, "w", f"{VIP}/24", self._token)

    def stabilize(self) -> str:
        self.lab.heal()
        self._cluster.stabilize()
        return self._wait_single_holder()

    def switchover(self, active: str) -> None:
        self._cluster.move(active)
        until(lambda: self.watch.holders(VIP) not in ([active], []), 60, f"another holder than {active}")
