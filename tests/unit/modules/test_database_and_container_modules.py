"""Modules of products that the tests cannot install. Stand-in programs play the product."""

from __future__ import annotations

import os
import pwd
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import pytest
import yaml

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.manifest import load
from hasys.model.readiness import NOT_YET
from hasys.modules import filling
from hasys.modules.shelf import LIBRARY, library
from hasys.resources.port import Driver
from hasys.resources.settings import seconds
from hasys.v1 import objects_pb2 as pb
from tests.unit.modules.test_library import _choices

WITH_DATA = "altibase firebird k3s kvm mariadb mirror oracle postgresql redis sqlserver tibero"


def objects(name: str, answers: Mapping[str, str]) -> Sequence[pb.Object]:
    return load([(name, filling.manifest(library()[name], answers, "db", ["n1", "n2"]))]).objects


def stop_time(obj: pb.Object) -> float:
    match ref_of(obj).kind:
        case "SystemdUnit":
            return seconds(obj.systemd_unit.spec, "stop_timeout")
        case "Database":
            return seconds(obj.database.spec, "stop_timeout")
        case "Application":
            return seconds(obj.application.spec.stop, "timeout")
    return 0


@pytest.mark.parametrize("name", WITH_DATA.split())
def test_the_group_is_not_fenced_before_its_service_has_had_its_time_to_stop(name: str) -> None:
    for answers in _choices(library()[name]):
        made = objects(name, answers)
        (group,) = (obj.group for obj in made if ref_of(obj).kind == "Group")
        assert seconds(group.spec.failover, "stop_timeout") > sum(map(stop_time, made)) + Driver.flush_timeout


class StandIns:
    """A directory of programs that record their calls."""

    def __init__(self, home: Path) -> None:
        self.home, self._log = home, home / "calls"
        (home / "bin").mkdir()
        self._log.touch()

    def add(self, name: str, body: str = "") -> None:
        file = self.home / "bin" / name
        file.write_text(f'#!/bin/sh\necho "{name} $*" >>{self._log}\n{body}\n')
        file.chmod(0o755)

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        home = str(self.home)
        environment = {"PATH": f"{home}/bin:/usr/bin:/bin", "ORACLE_HOME": home, "TB_HOME": home, "TB_SID": self.sid}
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)

    def script(self, module: str, name: str) -> subprocess.CompletedProcess[str]:
        return self.run("dash", "-c", (LIBRARY / module / "scripts" / name).read_text())

    @property
    def sid(self) -> str:
        return f"test{os.getpid()}"

    @property
    def calls(self) -> list[str]:
        return [line.strip() for line in self._log.read_text().splitlines()]


@pytest.fixture
def programs(tmp_path: Path) -> StandIns:
    return StandIns(tmp_path)


@pytest.mark.parametrize(
    ("answer", "status"),
    [
        ("OPEN", 0),
        ("MOUNTED", NOT_YET),
        ("OPEN MIGRATE", NOT_YET),
        ("ERROR:\nORA-00020: maximum number of processes (300) exceeded", NOT_YET),
        ("ERROR at line 1:\nORA-01034: ORACLE not available", 1),
        ("", 1),
    ],
)
def test_oracle_runs_only_when_its_instance_is_open(programs: StandIns, answer: str, status: int) -> None:
    programs.add("sqlplus", f"grep -qF 'select status from v$instance;' && echo '{answer}'")
    answers = {**_choices(library()["oracle"])[0], "user": pwd.getpwuid(os.geteuid()).pw_name}
    (server,) = (obj.database.spec for obj in objects("oracle", answers) if ref_of(obj).kind == "Database")
    programs.add("setpriv", 'shift 3; exec "$@"')
    assert programs.run(*server.status).returncode == status


@pytest.mark.parametrize(("error", "status", "attempts"), [("ORA-01081", 0, 2), ("ORA-00205", 1, 1)])
def test_oracle_forces_a_startup_only_over_the_remains_of_an_instance(
    programs: StandIns, error: str, status: int, attempts: int
) -> None:
    programs.add("lsnrctl")
    programs.add("sqlplus", f"grep -qx 'startup force' || {{ echo {error}; exit 1; }}")
    assert programs.script("oracle", "start.sh").returncode == status
    assert sum(call.startswith("sqlplus") for call in programs.calls) == attempts


@pytest.fixture
def processes() -> Iterator[list[subprocess.Popen[bytes]]]:
    started: list[subprocess.Popen[bytes]] = []
    yield started
    for process in started:
        process.kill()
        process.communicate()


def idle(*title: str) -> subprocess.Popen[bytes]:
    """Start a process with this command line, and return when it runs."""
    command = [title[0], "-c", "echo; read line", *title[1:]]
    process = subprocess.Popen(command, executable="dash", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.stdout is not None
    process.stdout.readline()
    return process


@pytest.mark.parametrize("alive", [True, False])
def test_tibero_is_judged_by_its_own_instance_and_cleaned_only_without_it(
    programs: StandIns, processes: list[subprocess.Popen[bytes]], alive: bool
) -> None:
    programs.add("tbdown")
    programs.add("tbboot")
    processes.append(idle("tblistener", "-SVR_SID", programs.sid))
    processes.append(idle("tbsvr", "-t", "NORMAL", "-SVR_SID", programs.sid + ("" if alive else "2")))
    assert programs.script("tibero", "status.sh").returncode == (0 if alive else 1)
    programs.script("tibero", "start.sh")
    assert programs.calls == (["tbboot"] if alive else ["tbdown clean", "tbboot"])


@pytest.mark.parametrize(
    ("driver", "parent", "restart", "advice"),
    [
        ("systemd 2", "web.slice", "no", None),
        ("systemd 2", "web.slice", "", None),
        ("cgroupfs 2", "web.slice", "no", "native.cgroupdriver=systemd"),
        ("systemd 1", "web.slice", "no", "cgroup v2"),
        ("systemd 2", "", "no", "--cgroup-parent"),
        ("systemd 2", "web.slice", "always", "--restart=no"),
    ],
)
def test_a_container_that_a_fence_would_not_end_is_refused(
    programs: StandIns, driver: str, parent: str, restart: str, advice: str | None
) -> None:
    cases = f"*CgroupDriver*) echo {driver};; *CgroupParent*) echo {parent};; *RestartPolicy*) echo {restart};;"
    programs.add("docker", f'case "$*" in {cases} esac')
    unmet = [
        need.otherwise
        for need in library()["docker"].needs
        if "docker" in " ".join(need.test)
        and programs.run(*(filling.said(word, {"container": "web"}) for word in need.test)).returncode
    ]
    assert [advice in text for text in unmet] == ([True] if advice else [])


def test_the_pods_of_k3s_stop_after_its_server_and_a_fence_reaches_them() -> None:
    made = objects("k3s", _choices(library()["k3s"])[0])
    (pods,) = (obj.application for obj in made if obj.application.spec.runs_in)
    (server,) = (obj.systemd_unit for obj in made if ref_of(obj).kind == "SystemdUnit")
    assert "kubepods.slice" in pods.spec.runs_in
    assert pods.metadata.name in server.spec.after


def test_stopping_k3s_ends_its_pods_and_unmounts_only_their_mounts(
    programs: StandIns, processes: list[subprocess.Popen[bytes]]
) -> None:
    processes.append(pod := idle("pod"))
    procs = programs.home / "kubepods.slice/pod1.scope/cgroup.procs"
    procs.parent.mkdir(parents=True)
    procs.write_text(f"{pod.pid}\n")
    mounts = "/ /var/lib/rancher/k3s /run/k3s/containerd/1/rootfs /var/lib/kubelet /var/lib/kubelet/pods/1/volumes/a"
    programs.add("findmnt", f'case "$*" in *cgroup2*) echo {programs.home};; *) printf "%s\\n" {mounts};; esac')
    programs.add("sleep", f": >{procs}")
    programs.add("umount")
    assert programs.script("k3s", "stop-pods.sh").returncode == 0
    assert pod.wait(60) == -signal.SIGTERM
    assert [call for call in programs.calls if call.startswith("umount")] == [
        "umount /var/lib/kubelet/pods/1/volumes/a",
        "umount /run/k3s/containerd/1/rootfs",
    ]


def test_oracle_does_not_abort_a_running_instance(programs: StandIns) -> None:
    programs.add("lsnrctl")
    programs.add("pgrep")
    programs.add("sqlplus", "grep -qx 'startup force' || { echo ORA-01081; exit 1; }")
    assert programs.script("oracle", "start.sh").returncode == 1


@pytest.mark.parametrize("module", ["oracle", "tibero", "altibase"])
@pytest.mark.parametrize("is_running", [True, False])
def test_the_files_of_a_running_database_are_not_copied_to_a_new_volume(
    programs: StandIns, module: str, is_running: bool
) -> None:
    programs.add("pgrep", f"exit {0 if is_running else 1}")
    (step,) = yaml.safe_load((LIBRARY / module / "module.yaml").read_text("utf-8"))["prepare"]
    assert bool(programs.run(*step["run"]).returncode) == is_running
