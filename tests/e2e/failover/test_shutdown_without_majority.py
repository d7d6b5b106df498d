"""Test that a program saves its state when its server shuts down without a majority, as it would without hasys."""

import json
import signal
import subprocess
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from hasys.lab.shell import until
from hasys.lease.frozen_groups import MAX_FROZEN_SECONDS
from hasys.linux import cgroup
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.gateway_services import WAIT_SECONDS
from tests.support.lab.instrumented import Cluster
from tests.support.lab.replicated_directory import PATH, mount_node_disks
from tests.support.lab.router import GATEWAY_OPTIONS, Router
from tests.support.messages import english, has_message

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

PROGRAM = """
import os, signal, socket, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
with open(sys.argv[1], "a+") as state:
    state.seek(0)
    with open(sys.argv[2] + ".new", "w") as loaded:
        loaded.write(state.read())
    os.rename(loaded.name, sys.argv[2])
    signal.sigwait([signal.SIGTERM])
    try:
        socket.socket(type=socket.SOCK_DGRAM).sendto(b"", (sys.argv[3], 9))
        state.write("saved ")
    except PermissionError:
        state.write("isolated ")
    state.flush()
    os.fsync(state.fileno())
"""
"""Shows the state that it has loaded, and adds a word when it is stopped. The word says whether it had a network."""
SERVER = """
import signal, socket
server = socket.create_server(("", 7000))
print(flush=True)
client = server.accept()
print(flush=True)
signal.pause()
"""
CLIENT = "import signal, socket, sys; connection = socket.create_connection((sys.argv[1], 7000)); signal.pause()"


class Site:
    """A cluster that runs the program on n1, with its state in a replicated directory."""

    def __init__(self, cluster: Cluster, write_mode: str) -> None:
        self.cluster, self.lab = cluster, cluster.lab
        mount_node_disks(cluster)
        spec = json.dumps({"path": PATH, "exclude": ["local"], "writeMode": write_mode})
        cluster.apply(
            group_manifest()
            + "---\napiVersion: hasys/v1\nkind: ReplicatedDirectory\nmetadata: {name: data, group: web}\n"
            + f"spec: {spec}\n"
            + address_manifest("10.77.0.100/24")
            + application_manifest(self.command(f"{PATH}/state", "loaded"), extra={"after": ["data"]})
        )
        assert cluster.wait_redundant("web", WAIT_SECONDS) == "n1"
        assert self.wait_for_start("n1") == []

    def command(self, state: str | Path, name: str) -> list[str]:
        return [sys.executable, "-ISc", PROGRAM, str(state), f"/run/{name}", self.lab.client.address()]

    def wait_for_start(self, node: str, name: str = "loaded") -> list[str]:
        """Return the words that the program has loaded."""
        file = self.cluster.machine(node).root / "run" / name
        until(file.exists, WAIT_SECONDS, f"the program to start on {node}")
        return file.read_text().split()

    def cut_off(self, *names: str) -> None:
        for name in names:
            self.cluster.machine(name).drop()
        files = self.cluster.machine("n1").cgroup.rglob
        until(lambda: any(cgroup.is_frozen(file.parent) for file in files("cgroup.freeze")), WAIT_SECONDS, "the freeze")

    def shut_down(self, *names: str) -> None:
        def stop(name: str) -> None:
            machine, role = self.cluster.machine(name), "witness" if name == "w" else "node"
            (machine.root / "run/halt").touch()
            machine.kill(role, signal.SIGTERM)
            until(lambda: not machine.processes(role), WAIT_SECONDS, f"hasys to stop on {name}")

        with ThreadPoolExecutor() as threads:
            list(threads.map(stop, names))
        for name in names:
            self.lab.power_off(name)

    def boot(self, *names: str) -> None:
        self.lab.heal()
        for name in names:
            self.lab.power_on(name)

    def wait_for_event(self, code: str) -> str:
        def read() -> str:
            events = self.cluster.hasys("events", "--limit", "200", "-o", "json")
            return events if has_message(events, code) else ""

        return until(read, WAIT_SECONDS, f"an event with {code}")


@contextmanager
def start_site(topology: str = "gateway", write_mode: str = "WriteThrough") -> Iterator[Site]:
    with lab_or_skip() as lab:
        if topology == "gateway":
            Router(lab)
        options = GATEWAY_OPTIONS if topology == "gateway" else ()
        cluster = Cluster(lab, witness=None if options else "w", profile="default", options=options)
        cluster.start()
        cluster.wait_ready(WAIT_SECONDS)
        yield Site(cluster, write_mode)


@pytest.mark.parametrize(
    ("topology", "write_mode"),
    [("gateway", "WriteThrough"), pytest.param("witness", "WriteBack", marks=pytest.mark.deep)],
)
def test_ups_shutdown_behind_a_dark_switch_keeps_the_state(topology: str, write_mode: str) -> None:
    with start_site(topology, write_mode) as site:
        members, first = site.cluster.members, site.cluster.machine("n1")
        control = first.spawn(*site.command(first.disk / "control", "control"))
        site.wait_for_start("n1", "control")
        site.cut_off(*members)
        first.kill("/run/control", signal.SIGTERM)
        control.wait(WAIT_SECONDS)
        site.shut_down(*members)
        site.boot(*members)
        assert (first.disk / "control").read_text().split() == ["saved"]
        assert site.wait_for_start("n1") == ["isolated"], f"{first.tail(80)}\n{site.cluster.diagnostics()}"
        site.cluster.wait_redundant("web", WAIT_SECONDS)
        assert (site.cluster.machine("n2").disk / "srv/state").read_text().split() == ["isolated"]
        site.wait_for_event("frozen_stop.done")


@pytest.mark.deep
def test_standby_that_boots_first_with_the_witness_waits_for_the_saved_state() -> None:
    with start_site("witness") as site:
        site.cut_off(*site.cluster.members)
        site.shut_down(*site.cluster.members)
        site.boot("n2", "w")
        site.cluster.wait(
            lambda status: has_message(json.dumps(status), "placement.final_writes_awaited"), WAIT_SECONDS, "the wait"
        )
        site.cluster.wait(
            lambda status: any(node["state"] == "Lost" for node in status["nodes"]), WAIT_SECONDS, "n1 to be lost"
        )
        site.boot("n1")
        assert site.wait_for_start("n1") == ["isolated"]


@pytest.mark.deep
def test_last_server_stops_its_program_and_starts_it_again() -> None:
    with start_site() as site:
        site.lab.power_off("n2")
        site.cluster.machine("n1").run("sh", "-c", f"echo alone >{PATH}/other", timeout=WAIT_SECONDS)
        (site.cluster.machine("n1").root / "run/loaded").unlink()
        site.cluster.machine("n1").kill("node", signal.SIGTERM)  # The machine starts hasys again.
        assert site.wait_for_start("n1") == ["saved"]
        site.shut_down("n1")
        site.boot("n1")
        assert site.wait_for_start("n1") == ["saved"] * 2
        site.boot("n2")
        site.cluster.wait_redundant("web", WAIT_SECONDS)
        assert not has_message(site.cluster.hasys("events", "--limit", "200", "-o", "json"), "guard_report.power_loss")


@pytest.mark.deep
def test_group_starts_with_the_saved_state_on_a_machine_that_has_not_rebooted() -> None:
    with start_site() as site:
        site.cut_off("n1", "n2")
        first = site.cluster.machine("n1")
        (first.root / "run/loaded").unlink()
        first.kill("node", signal.SIGTERM)
        until(lambda: "without a network" in first.tail(), WAIT_SECONDS, "the thaw")
        site.lab.heal()
        assert site.wait_for_start("n1") == ["isolated"]
        site.cluster.wait_redundant("web", WAIT_SECONDS)


@pytest.mark.deep
@pytest.mark.parametrize("topology", ["gateway", "witness"])
def test_state_is_saved_if_the_standby_reboots_during_the_freeze(topology: str) -> None:
    with start_site(topology) as site:
        site.cut_off(*site.cluster.members)
        (site.cluster.machine("n1").root / "run/loaded").unlink()
        site.shut_down("n2")
        site.lab.power_on("n2")
        site.lab.heal()
        assert site.wait_for_start(site.cluster.wait_redundant("web", WAIT_SECONDS)) == ["isolated"]
        site.wait_for_event("lease.disputed")


@pytest.mark.deep
def test_saved_state_is_used_if_the_standby_has_stayed_up() -> None:
    with start_site() as site:
        site.cut_off("n1", "n2")
        site.shut_down("n1")
        site.boot("n1")
        assert site.wait_for_start(site.cluster.wait_redundant("web", WAIT_SECONDS)) == ["isolated"]


@pytest.mark.deep
@pytest.mark.parametrize("topology", ["gateway", "witness"])
def test_saved_state_is_quarantined_after_a_failover(topology: str) -> None:
    with start_site(topology) as site:
        site.cut_off("n1")
        assert site.wait_for_start("n2") == []
        site.shut_down("n1")
        site.boot("n1")
        assert site.cluster.wait_redundant("web", WAIT_SECONDS) == "n2"
        directory = site.cluster.machine("n1").disk / "srv"
        assert (directory / "state").read_text() == ""
        assert [file.read_text().split() for file in directory.glob(".hasys/kept-*/**/*state")] == [["isolated"]]
        site.wait_for_event("replica.diverged")


@pytest.mark.deep
def test_last_of_three_voters_stops_its_program_and_starts_it_again() -> None:
    with start_site("witness") as site:
        site.lab.power_off("w")
        active = english("last_node.active", node="w")
        site.cluster.wait_now(lambda status: status["cluster"]["lastNode"] == active, 2 * WAIT_SECONDS, active)
        site.lab.power_off("n2")
        site.shut_down("n1")
        site.boot("n1")
        assert site.wait_for_start("n1") == ["saved"]


@pytest.mark.deep
def test_frozen_program_that_hangs_in_its_stop_is_killed_and_reported() -> None:
    with start_site() as site:
        run = {"command": ["sh", "-c", "trap '' TERM; sleep 600"], "stopTimeout": "2s"}
        site.cluster.apply(application_manifest([], name="stuck", extra={"run": run, "after": ["web-app"]}))
        until(lambda: site.cluster.machine("n1").processes("600"), WAIT_SECONDS, "the second program")
        site.cluster.wait_redundant("web", WAIT_SECONDS)
        site.cut_off("n1", "n2")
        site.shut_down("n1", "n2")
        site.boot("n1", "n2")
        assert site.wait_for_start("n1") == ["isolated"]
        site.wait_for_event("application.killed_after_signal")


@pytest.mark.deep
@pytest.mark.parametrize("is_reachable", [False, True])
def test_group_with_a_connection_to_another_server_saves_its_state(is_reachable: bool) -> None:
    with start_site() as site:
        client, first = site.lab.client, site.cluster.machine("n1")
        with client.spawn(sys.executable, "-ISc", SERVER, output=subprocess.PIPE).stdout as server:
            server.readline()
            command = [sys.executable, "-ISc", CLIENT, client.address()]
            site.cluster.apply(application_manifest(command, name="client", extra={"after": ["web-app"]}))
            server.readline()
            site.cluster.wait_redundant("web", WAIT_SECONDS)
            (first.root / "run/loaded").unlink()
            if is_reachable:
                site.lab.partition(["n1"], ["n2"], ["router"])
                until(lambda: has_message(first.tail(), "frozen_stop.done"), WAIT_SECONDS, "the stop", every=1)
                assert has_message(first.tail(), "guard_freeze.remote_lock", output=client.address())
            else:
                site.cut_off("n1", "n2")
            site.shut_down("n1", "n2")
        site.boot("n1", "n2")
        assert site.wait_for_start(site.cluster.wait_running("web", timeout=WAIT_SECONDS)) == ["isolated"]


@pytest.mark.deep
def test_long_freeze_ends_with_an_orderly_stop() -> None:
    with start_site() as site:
        site.cut_off("n1", "n2")
        first = site.cluster.machine("n1")
        (first.root / "run/loaded").unlink()
        until(lambda: has_message(first.tail(), "frozen_stop.done"), MAX_FROZEN_SECONDS, "the stop", every=1)
        site.lab.heal()
        assert site.wait_for_start(site.cluster.wait_redundant("web", WAIT_SECONDS)) == ["isolated"]
