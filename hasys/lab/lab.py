"""A lab with one switch, its machines, a client and an observer.

The lab is a context manager that creates everything on entry and always removes it on exit.

>>> with Lab() as lab:                                    # doctest: +SKIP
...     n1 = lab.machine("n1", 1)
...     probe = lab.probe("10.77.0.100")
...     n1.power_off()
"""

import os
import shlex
import sys
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import permutations
from pathlib import Path
from types import TracebackType
from typing import Self

from hasys.lab import registry
from hasys.lab.addresses import AddressLog
from hasys.lab.instruments import Instrument, Probe, Watch
from hasys.lab.machine import Machine, Spec
from hasys.lab.registry import Record
from hasys.lab.shell import LabError
from hasys.lab.switch import OBSERVER, Switch, port_name
from hasys.util.install_hints import install_command

CLIENT = Spec("client", host=200, networks=1)
_OBSERVER = Spec(OBSERVER, host=250, networks=1)


def missing() -> str | None:
    """Return a one-line description of a requirement for a lab that this host does not meet, or None if it meets
    all.
    """
    if os.geteuid() != 0:
        return "needs root to create network namespaces; run it with sudo"
    for program in ("ip", "nft", "nsenter", "unshare"):
        if not any(os.access(Path(d) / program, os.X_OK) for d in os.get_exec_path()):
            return f"needs the program {program}: {install_command('iproute2', 'nftables', 'util-linux')}"
    try:
        registry.cgroup_mount()
    except LabError as e:
        return f"needs cgroup v2: {e}"
    return None


class Lab:
    """The machines and measuring instruments of one lab."""

    def __init__(self) -> None:
        unmet = missing()
        if unmet:
            raise LabError(unmet)
        registry.clear_stale()
        self.record: Record = registry.claim()
        self.switch = Switch(self.record.netns("switch"))
        self.machines: dict[str, Machine] = {}
        self._instruments: list[Instrument] = []
        self._kept = False
        self.addresses = AddressLog()
        self._close_callbacks: list[Callable[[], None]] = [self.addresses.close]

    def __enter__(self) -> Self:
        try:
            self.switch.create()
            for spec in (CLIENT, _OBSERVER):
                self._add_machine(spec).power_on()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def close(self) -> None:
        """Remove everything, unless :meth:`keep` was called."""
        if self._kept:
            return
        self._run_close_callbacks()
        self.record.remove()
        for machine in self.machines.values():
            machine.reap()
        for instrument in self._instruments:
            instrument.close()
        self._instruments.clear()

    def on_close(self, action: Callable[[], None]) -> None:
        """Register ``action`` to be called before the machines are removed."""
        self._close_callbacks.append(action)

    def _run_close_callbacks(self) -> None:
        """Stop the parts of the lab that run in this process."""
        while self._close_callbacks:
            self._close_callbacks.pop()()

    def keep(self, environment: Mapping[str, str] | None = None) -> Path:
        """Leave the lab running after this process exits, and return the script that enters its machines and removes
        it.
        """
        (self.record.folder / "keep").touch()
        self._kept = True
        self._run_close_callbacks()
        for machine in (self.client, self.machines[OBSERVER]):
            machine.kill_all()
        script = self.record.folder / "lab"
        script.write_text(self._control_script(environment or {}))
        script.chmod(0o700)
        return script

    # --------------------------------------------------------------- machines

    def machine(self, name: str, host: int, boot: Sequence[str] = (), *, pid1: bool = False) -> Machine:
        """Create and power on a machine. See :class:`Spec` for ``host``, ``boot`` and ``pid1``."""
        machine = self._add_machine(Spec(name, host, len(self.switch.networks), boot=tuple(boot), pid1=pid1))
        self.power_on(name)
        return machine

    def power_on(self, name: str) -> None:
        """Power on a machine and record the address events of its kernel."""
        self.machines[name].power_on()
        self.addresses.follow(name, self.machines[name].netns)

    def power_off(self, name: str) -> None:
        """Cut the power of a machine."""
        self.machines[name].power_off()
        self.addresses.unfollow(name)

    def shutdown(self, name: str, role: str, timeout: float = 30.0) -> None:
        """Shut a machine down gracefully; see :meth:`Machine.shutdown`."""
        self.machines[name].shutdown(role, timeout)
        self.addresses.unfollow(name)

    @property
    def client(self) -> Machine:
        return self.machines[CLIENT.name]

    def partition(self, *sides: Iterable[str], networks: Sequence[int] = ()) -> None:
        """Silently drop all traffic between machines on different sides, on ``networks`` (default: all)."""
        groups = [list(side) for side in sides]
        self.switch.cut(
            (port_name(a, n), port_name(b, n))
            for left, right in permutations(groups, 2)
            for a in left
            for b in right
            for n in networks or range(len(self.switch.networks))
        )

    def heal(self) -> None:
        """End all partitions and silent packet loss."""
        self.switch.heal()

    # ------------------------------------------------------------ instruments

    def probe(self, address: str, period: float = 0.005) -> Probe:
        """Start sending an ICMP echo request from the client to ``address`` every ``period`` seconds."""
        return self._register(Probe(self.client, "icmp", address, period))

    def http_probe(self, address: str, port: int, period: float = 0.05) -> Probe:
        """Start sending ``GET /`` from the client to a web server every ``period`` seconds."""
        return self._register(Probe(self.client, "http", f"{address}/{port}", period))

    def watch(self, addresses: Sequence[str], machines: Sequence[str]) -> Watch:
        """Start recording which of ``machines`` hold which of ``addresses``."""
        return self._register(Watch(self.machines[OBSERVER], addresses, [self.machines[name] for name in machines]))

    def _register[AnyInstrument: Instrument](self, instrument: AnyInstrument) -> AnyInstrument:
        self._instruments.append(instrument)
        return instrument

    def _add_machine(self, spec: Spec) -> Machine:
        if spec.name in self.machines or any(m.spec.host == spec.host for m in self.machines.values()):
            raise LabError(f"{spec.name}: the name or the host number {spec.host} is already in use in this lab")
        machine = self._create_machine(spec)
        self.machines[spec.name] = machine
        return machine

    def _create_machine(self, spec: Spec) -> Machine:
        return Machine(spec, self.record, self.switch)

    def _control_script(self, environment: Mapping[str, str]) -> str:
        """Return a shell script: ``lab NAME [COMMAND...]`` enters a machine, and ``lab off NAME`` cuts its power."""
        cases = "\n".join(
            f'  {m.name}) shift; exec {shlex.join(m.command())} "$@" ;;' for m in self.machines.values() if m.on
        )
        off = "\n".join(
            f"    {m.name}) " + "; ".join(f"ip -n {self.switch.netns} link set {p} down" for p in m.ports)
            + f"; echo 1 > {m.cgroup}/cgroup.kill ;;"
            for m in self.machines.values()
        )  # fmt: skip
        exports = "".join(f"export {k}={shlex.quote(v)}\n" for k, v in environment.items())
        remove = shlex.join([sys.executable, "-m", "hasys.lab.registry", self.record.id])
        return (
            f'#!/bin/sh\n{exports}[ $# -gt 1 ] || [ "$1" = remove ] || set -- "$1" sh\ncase "$1" in\n{cases}\n'
            f'  off) case "$2" in\n{off}\n  esac ;;\n  remove) exec {remove} ;;\n'
            '  *) echo "use: lab MACHINE [COMMAND...] | lab off MACHINE | lab remove" >&2; exit 2 ;;\nesac\n'
        )
