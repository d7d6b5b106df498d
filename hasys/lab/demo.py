"""``hasys demo``: run a service behind a virtual IP on three machines, cut the power, and show the client's outage."""

import os
import signal
import time
from contextlib import closing
from pathlib import Path
from types import FrameType

import click

from hasys.lab import database
from hasys.lab.cluster import Cluster, address_manifest, application_manifest, group_manifest, hasys_command
from hasys.lab.forward import PortForward
from hasys.lab.instruments import Instrument, Probe, Watch
from hasys.lab.lab import Lab, missing
from hasys.lab.playground import LOOPBACK, Playground, open_listener
from hasys.lab.screen import Screen, open_screen
from hasys.lab.shell import LabError
from hasys.lab.verdict import Outage
from hasys.util.install_hints import APT, format_command

VIP, PORT, GROUP = "10.77.0.100", 8080, "web"
_PAUSE_SECONDS = 2.0
"""The pause between two steps, which gives the viewer time to read."""


def run(keep: bool = False, data: bool = False, manager: bool = False, listen: str = LOOPBACK) -> int:
    """Run the demo and return the exit status, which is 0 if the cluster behaved as expected.

    ``keep`` leaves the lab running afterwards, and ``data`` uses a database as the service. With ``manager``, the user
    triggers the faults from the web manager, which listens on the IP address ``listen``.
    """
    unmet = missing()
    if data and not unmet and not database.version():
        unmet = f"--data needs PostgreSQL from Debian or Ubuntu: {format_command(APT, 'postgresql')}"
    if unmet:
        click.echo(f"hasys demo {unmet}", err=True)
        return 1
    signal.signal(signal.SIGTERM, _on_sigterm)
    try:
        demo_class = _DatabaseDemo if data else _WebDemo
        return _run_with_manager(demo_class, listen) if manager else _run_scripted(keep, demo_class)
    except (LabError, TimeoutError, AssertionError) as e:
        click.echo(f"hasys demo failed: {e}", err=True)
        return 1
    except KeyboardInterrupt:
        click.echo("interrupted; the lab was removed", err=True)
        return 130


def _run_scripted(keep: bool, demo_class: type[_WebDemo]) -> int:
    with Lab() as lab:
        with open_screen() as screen:
            demo = demo_class(lab, screen)
            demo.build()
            demo.serve()
            demo.power_cut()
            demo.return_of_the_lost()
            demo.switchover()
            demo.verdict()
        if keep:
            click.echo(_keep_lab(lab, demo))
    return 0


def _run_with_manager(demo_class: type[_WebDemo], listen: str) -> int:
    """Start the service and the web manager, and run until the user presses Ctrl-C."""
    open_listener(listen).close()  # Fail before the cluster is created.
    with Lab() as lab:
        with open_screen() as screen:
            demo = demo_class(lab, screen)
            demo.build()
            demo.serve()
        playground = demo.page(listen)
        click.echo(f"\nOpen this page and power off a machine there: {playground.url}")
        click.echo(
            "(The certificate was just generated, so the browser shows a warning; accept it. Press Ctrl-C to stop.)"
        )
        if listen == LOOPBACK:
            click.echo("(Only this machine can open the page. For a browser elsewhere, add --listen ADDRESS.)")
        with closing(playground):
            playground.play(lambda: False)
    return 0


class _WebDemo:
    """The steps of the demo, in order, with a web server as the service."""

    group, served = GROUP, "the web server"

    def __init__(self, lab: Lab, screen: Screen) -> None:
        self._lab = lab
        self._screen = screen
        self._cluster = Cluster(lab)
        self._started_at = time.monotonic()
        self._service_probe: Instrument
        self._address_probe: Probe
        self._watch: Watch
        self._url = ""

    def build(self) -> None:
        """Start the cluster."""
        self._screen.say("creating three machines (n1, n2, witness w) and a client as namespaces on two networks")
        self._cluster.start()
        self._cluster.wait_ready()
        self._screen.say("cluster ready: every node runs a store, an agent and a guard")
        self._screen.follow(self._cluster.feed)

    def serve(self) -> None:
        """Start the service and the client's measurements."""
        site = self._lab.record.data / "site"
        site.mkdir()
        (site / "index.html").symlink_to("/run/hostname")  # per machine, so the page names the Active
        self._cluster.apply(
            group_manifest(self.group)
            + address_manifest(f"{VIP}/24")
            + application_manifest(["python3", "-m", "http.server", str(PORT), "--directory", str(site)])
        )
        active = self._cluster.wait_redundant(self.group)
        self._address_probe = self._lab.probe(VIP)
        self._service_probe = self._lab.http_probe(VIP, PORT)
        self._watch = self._lab.watch([VIP], self._cluster.nodes)
        self._screen.listen(self._address_probe)
        self._service_probe.wait_answer(10)
        forward = PortForward(self._lab.client.netns, (VIP, PORT))
        self._lab.on_close(forward.close)
        self._url = f"http://127.0.0.1:{forward.port}"
        self._screen.say(
            f"{active} serves the virtual IP, which exists only in the lab; the client pings it every 5 ms"
        )
        self._screen.say(f"while the demo runs, the service is available on this machine at {self._url}")
        self._pause()

    def power_cut(self) -> None:
        """Power off the Active and report the outage."""
        active = self._wait_for_active()
        self._screen.say(f"powering off {active} ...")
        fault_time = time.monotonic()
        self._lab.power_off(active)
        self._address_probe.wait_answer(15, since=fault_time)
        self._service_probe.wait_answer(15, since=fault_time)
        new_active = self._cluster.wait_running(self.group)
        self._report_outage(f"{active} lost power, {new_active} took over", fault_time)
        self._pause()

    def return_of_the_lost(self) -> None:
        """Power the lost machine on again, and check that the group does not move."""
        before = self._wait_for_active()
        start_time = time.monotonic()
        self._cluster.restore()
        after = self._cluster.wait_redundant(self.group)
        if after != before:
            raise AssertionError(f"the group moved from {before} to {after} although there was no fault")
        self._report_outage(f"the failed machine is back as Standby, the service stays on {after}", start_time)

    def switchover(self) -> None:
        """Switch the group over and report the outage."""
        start_time = time.monotonic()
        self._cluster.hasys("switchover", self.group, "--reason", "demo")
        new_active = self._cluster.wait_running(self.group)
        self._service_probe.wait_answer(10)
        self._report_outage(f"switchover: {new_active} is now Active", start_time)
        self._pause()

    def verdict(self) -> None:
        """Check that two machines never held the address at the same time."""
        self._watch.assert_never_two()
        self._screen.say("no two machines ever held the address at the same time (each was probed every 4 ms)")
        self._screen.say(f"done in {time.monotonic() - self._started_at:.0f} s")

    def page(self, listen: str) -> Playground:
        """Start the web manager for the cluster."""
        return Playground(self._lab, self._cluster, self._service_probe, self._url or self.served, listen)

    def environment(self) -> dict[str, str]:
        """Return the environment with which ``hasys`` works without options in a kept lab."""
        path = f"{Path(hasys_command()[0]).parent}:{os.environ.get('PATH', '')}"
        return {"PATH": path, "HASYS_CONTEXT": str(self._cluster.client_settings)}

    def _wait_for_active(self) -> str:
        return self._cluster.wait_running(self.group)

    def _report_outage(self, event: str, since: float) -> None:
        address, service = self._address_probe.outage(since), self._service_probe.outage(since)
        self._screen.say(
            f"{event}; outage seen by the client: the address "
            f"{_format_outage(address)}, {self.served} {_format_outage(service)}"
        )

    def _pause(self) -> None:
        time.sleep(_PAUSE_SECONDS)


def _format_outage(outage: Outage) -> str:
    return f"{outage.longest:.2f} s" if outage.longest >= 1 else f"{outage.longest * 1000:.0f} ms"


class _DatabaseDemo(_WebDemo):
    """The same demo with a PostgreSQL that is replicated to both servers. Its rows are verified at the end."""

    group, served = "db", "the database"

    def build(self) -> None:
        super().build()
        self._lab.record.data.chmod(0o711)  # the postgres user needs access
        for name in self._cluster.nodes:
            database.install(self._cluster.machine(name))
        self._screen.say(f"{format_command(APT, 'postgresql')}, on n1 and n2")

    def serve(self) -> None:
        first, manifest = self._cluster.machine("n1"), self._lab.record.data / "db.yaml"
        new_command = self._cluster.command("new", "postgresql", "--address", f"{VIP}/24", "--save-to", str(manifest))
        first.run("env", f"HOME={first.disk}", *new_command)
        self._cluster.apply(manifest.read_text())
        self._screen.say("hasys new postgresql, hasys apply: replicating the database from n1 to n2 ...")
        active = self._cluster.wait_redundant(self.group, timeout=60)
        self._address_probe = self._lab.probe(VIP)
        self._writer = database.Writer(self._lab, VIP, first.disk / ".pgpass")
        self._service_probe = self._writer
        self._watch = self._lab.watch([VIP], self._cluster.nodes)
        self._screen.listen(self._service_probe)
        self._service_probe.wait_answer(10)
        self._screen.say(f"{active} accepts writes; the client inserts a row every 5 ms")
        self._pause()

    def verdict(self) -> None:
        lost, acknowledged = self._writer.lost(), len(self._writer.confirmed())
        if lost:
            raise AssertionError(f"{lost} of {acknowledged} acknowledged rows are missing")
        self._screen.say(f"{acknowledged} rows were acknowledged, and none is missing")
        super().verdict()


def _keep_lab(lab: Lab, demo: _WebDemo) -> str:
    """Leave the lab running, and return a message with commands to try."""
    script = lab.keep(demo.environment())
    return "\n".join(
        [
            "",
            "The cluster is left running. Try:",
            f"  {script} client hasys status -w",
            f"  {script} client hasys switchover {demo.group}",
            f"  {script} client hasys events -f",
            f"  {script} n1                        # a shell on n1",
            f"  {script} off n1                    # power off n1",
            f"  {script} remove                    # remove everything",
        ]
    )


def _on_sigterm(signum: int, frame: FrameType | None) -> None:
    """Make SIGTERM clean up in the same way as Ctrl-C."""
    raise KeyboardInterrupt
