"""Record the statuses and events that a manager receives from lab clusters, for replay in virtual time.

Run ``python -m tests.support.manager.notifications.recorder LAYOUT`` as root, with one of ``LAYOUTS``.
"""

import asyncio
import gzip
import json
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from google.protobuf.json_format import MessageToDict

from hasys.lab import booted
from hasys.lab.cluster import CommandFailed, address_manifest, application_manifest, group_manifest
from hasys.lab.machine import Machine
from hasys.lab.shell import until
from hasys.manager.cluster_registry import WatchedCluster
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as objects
from tests.support.databases.restore import backed_up_database
from tests.support.lab import replicated_directory
from tests.support.lab.instrumented import Cluster, Lab
from tests.support.lab.peer_replacement import running_pair
from tests.support.lab.router import GATEWAY_OPTIONS, Router
from tests.support.manager.notifications.replay import RECORDINGS

TIMEOUT_SECONDS = 120.0
TAIL_SECONDS = 9.0
"""The leader reports a change of redundancy only after some quiet seconds, which belong to the recording."""
OUTAGE_SECONDS = 20.0


def _print_record(**record: object) -> None:
    print(json.dumps({"at": round(time.time(), 3), **record}), flush=True)


class _PrintingCluster(WatchedCluster):
    def _on_status(self, status: api.StatusResponse) -> None:
        fields = MessageToDict(status)
        for node in fields.get("nodes", ()):
            for unused in ("figures", "guard"):
                node.pop(unused, None)
        _print_record(status=fields)
        super()._on_status(status)


async def _follow(directory: Path) -> None:
    async def print_events(_: WatchedCluster, events: list[objects.Event]) -> None:
        _print_record(events=[MessageToDict(event) for event in events])

    await _PrintingCluster(directory, time.time, lambda: None, [print_events]).follow()


class Recorder:
    """Follows a cluster from the lab's client machine, as a manager does."""

    def __init__(self, cluster: Cluster, layout: str, group: str) -> None:
        self.cluster, self.group, self._layout = cluster, group, layout
        directory = cluster.lab.record.data / "recorder"
        cluster.enroll_manager(directory, "viewer")
        self._log = directory / "records"
        with self._log.open("wb") as log:
            program = f"cd {Path.cwd()} && exec {sys.executable} -m {__spec__.name} follow {directory} 2>/dev/null"
            cluster.lab.client.spawn("sh", "-c", program, output=log.fileno())
        until(lambda: '"events"' in self._log.read_text(), TIMEOUT_SECONDS, "the recorder to connect")

    def hasys(self, *argv: str) -> None:
        self.cluster.hasys(*argv, timeout=TIMEOUT_SECONDS)

    def active_and_standby(self) -> tuple[str, str]:
        return ("n1", "n2") if self.cluster.wait_running(self.group) == "n1" else ("n2", "n1")

    @contextmanager
    def scenario(self, name: str, settle: Callable[[], object] | None = None) -> Iterator[None]:
        """Record the block, and the return to a healthy cluster after it, for which ``settle`` waits."""
        begin = time.time()
        yield
        if settle is None:
            self.cluster.settle(self.group, redundant=self.cluster.witness is not None, timeout=TIMEOUT_SECONDS)
        else:
            settle()
        time.sleep(TAIL_SECONDS)
        records = [json.loads(line) for line in self._log.read_text().split("\n")[:-1]]
        initial = [{**record, "at": begin} for record in records if record["at"] < begin and "status" in record][-1:]
        text = "\n".join(map(json.dumps, (*initial, *(record for record in records if record["at"] >= begin))))
        RECORDINGS.mkdir(exist_ok=True)
        (RECORDINGS / f"{self._layout}-{name}.jsonl.gz").write_bytes(gzip.compress(text.encode(), mtime=0))


def _record_common_scenarios(recorder: Recorder) -> None:
    lab = recorder.cluster.lab
    with recorder.scenario("switchover"):
        with suppress(CommandFailed):
            recorder.hasys("switchover", recorder.group, recorder.active_and_standby()[0])  # This is refused.
        recorder.hasys("switchover", recorder.group)
    with recorder.scenario("power-loss"):
        lab.power_off(recorder.active_and_standby()[0])
        time.sleep(OUTAGE_SECONDS + TAIL_SECONDS)
    with recorder.scenario("drain-and-reboot"):
        node = recorder.active_and_standby()[0]
        recorder.hasys("maintenance", "on", "--evacuate", node)
        time.sleep(TAIL_SECONDS)
        lab.shutdown(node, "node", TIMEOUT_SECONDS)
        time.sleep(OUTAGE_SECONDS)
        lab.power_on(node)
        time.sleep(OUTAGE_SECONDS)
        recorder.hasys("maintenance", "off", "--evacuate", node)
    with recorder.scenario("reboot"):
        lab.shutdown(recorder.active_and_standby()[0], "node", TIMEOUT_SECONDS)
        time.sleep(OUTAGE_SECONDS)


def _record_directory(cluster: Cluster, layout: str) -> Recorder:
    cluster.start()
    replicated_directory.mount_node_disks(cluster)
    cluster.wait_ready(TIMEOUT_SECONDS)
    recorder = Recorder(cluster, layout, "shop")
    with recorder.scenario("creation"):
        for node in cluster.nodes:
            (cluster.machine(node).disk / "srv" / "installed").write_text(node)
        web = group_manifest("web") + address_manifest("10.77.0.101/24")
        cluster.apply(replicated_directory.manifest(exclude=["local"], firstCopy="n1") + web)
    _record_common_scenarios(recorder)
    return recorder


def _record_witness() -> None:
    with Lab() as lab:
        recorder = _record_directory(Cluster(lab, profile="wan"), "witness")
        with recorder.scenario("rescue"):
            active, standby = recorder.active_and_standby()
            lab.power_off("w")
            lab.power_off(standby)
            time.sleep(OUTAGE_SECONDS)
            recorder.cluster.on_node(active, "failover", "shop", "--force", "--to", active, "--yes").check_returncode()
            time.sleep(OUTAGE_SECONDS)
        with recorder.scenario("witness-reboot"):
            lab.shutdown("w", "witness", TIMEOUT_SECONDS)
            time.sleep(OUTAGE_SECONDS)


def _record_pair() -> None:
    with Lab() as lab:
        Router(lab)
        recorder = _record_directory(Cluster(lab, witness=None, profile="wan", options=GATEWAY_OPTIONS), "pair")
        with recorder.scenario("blackout"):
            lab.power_off("n1")
            lab.power_off("n2")
            time.sleep(OUTAGE_SECONDS)


def _record_replacement() -> None:
    """Replace the Active of two groups with a server on which the program of ``web`` is missing at first."""

    def mount_programs(machine: Machine) -> Path:
        (programs := machine.disk / "programs").mkdir()
        machine.run("mount", "--bind", str(programs), "/mnt")
        return programs / "sleep"

    with running_pair(
        *GATEWAY_OPTIONS[1:], has_database=False, before_start=lambda c: Router(c.lab), profile="wan"
    ) as pair:
        for machine in pair.machines.values():
            mount_programs(machine).symlink_to("/bin/sleep")
        web = group_manifest("web") + address_manifest("10.77.0.101/24")
        pair.cluster.apply(web + application_manifest(["/mnt/sleep", "infinity"]))
        pair.cluster.wait_redundant("web", TIMEOUT_SECONDS)
        pair.groups = ("shop", "web")
        with Recorder(pair.cluster, "pair", "shop").scenario("replacement", lambda: pair.wait_in_sync("n2")):
            pair.lose("n1")
            time.sleep(OUTAGE_SECONDS)
            program = mount_programs(new := pair.add_machine("new", 3))
            process, token = pair.start_replacement("n1", new.spec.host)
            pair.join(new, "n1", token)
            time.sleep(2 * OUTAGE_SECONDS)
            program.symlink_to("/bin/sleep")
            pair.finish_replacement(process)


def _record_postgresql() -> None:
    with backed_up_database("--full-every", "0s") as database:
        recorder = Recorder(database.cluster, "postgresql", "db")
        with recorder.scenario("backup-and-drill"):
            database.back_up()
            recorder.hasys("doctor", "drill", "db")
        _record_common_scenarios(recorder)


def _record_systemd() -> None:
    with Lab() as lab:
        cluster = Cluster(lab, profile="wan")
        booted.start(cluster)
        cluster.wait_ready(TIMEOUT_SECONDS)
        cluster.apply(group_manifest("web") + address_manifest("10.77.0.101/24"))
        cluster.wait_redundant("web", TIMEOUT_SECONDS)
        with Recorder(cluster, "systemd", "web").scenario("rolling"):
            script = 'unit=hasys-demo-$(hostname); sleep 5; systemctl stop "$unit"; sleep 15; systemctl start "$unit"'
            cluster.hasys("cluster", "patch", "--no-reboot", "--", "sh", "-c", script, timeout=3 * TIMEOUT_SECONDS)


LAYOUTS = {
    "systemd": _record_systemd,
    "witness": _record_witness,
    "pair": _record_pair,
    "replacement": _record_replacement,
    "postgresql": _record_postgresql,
}

if __name__ == "__main__":
    if sys.argv[1] == "follow":
        asyncio.run(_follow(Path(sys.argv[2])))
    else:
        LAYOUTS[sys.argv[1]]()
