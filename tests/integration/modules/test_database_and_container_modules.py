"""Tests for modules whose products the tests cannot install. Stub programs take the place of the product."""

import os
import signal
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import pytest
import yaml

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.manifest import load
from hasys.api.schema.protobuf_time_conversion import duration_field_seconds
from hasys.modules import templates
from hasys.modules.builtin import LIBRARY_DIR, builtin_modules
from hasys.resources.driver import Driver
from hasys.v1 import objects_pb2 as pb
from hasys.workflows.installation.modules import render_requirements
from tests.support.modules.parameters import parameter_combinations

MODULES_WITH_DATA = (
    "altibase docker firebird k3s kvm mail mariadb mirror oracle podman postgresql redis sqlserver tibero website"
)


def render_objects(name: str, parameters: Mapping[str, str]) -> Sequence[pb.Object]:
    return load([(name, templates.render_manifest(builtin_modules()[name], parameters, "db", ["n1", "n2"]))]).objects


def stop_timeout(obj: pb.Object) -> float:
    match ref_of(obj).kind:
        case "SystemdUnit":
            return duration_field_seconds(obj.systemd_unit.spec, "stop_timeout")
        case "Database":
            return duration_field_seconds(obj.database.spec, "stop_timeout")
        case "OcfResource":
            return duration_field_seconds(obj.ocf_resource.spec.timeouts, "stop")
        case "Application":
            spec = obj.application.spec
            migration = duration_field_seconds(spec.migration, "timeout") if spec.HasField("migration") else 0
            return duration_field_seconds(spec.stop, "timeout") + migration
    return 0


@pytest.mark.parametrize("name", MODULES_WITH_DATA.split())
def test_group_stop_timeout_exceeds_stop_time_of_its_services(name: str) -> None:
    """Otherwise the group would be fenced before its service has had its time to stop."""
    for parameters in parameter_combinations(builtin_modules()[name]):
        rendered = render_objects(name, parameters)
        (group,) = (obj.group for obj in rendered if ref_of(obj).kind == "Group")
        assert (
            duration_field_seconds(group.spec.failover, "stop_timeout")
            > sum(map(stop_timeout, rendered)) + Driver.flush_timeout
        )


class StubPrograms:
    """A directory of programs that record their calls."""

    def __init__(self, base_dir: Path) -> None:
        self.base_dir, self._log = base_dir, base_dir / "calls"
        (base_dir / "bin").mkdir()
        self._log.touch()

    def add(self, name: str, body: str = "") -> None:
        file = self.base_dir / "bin" / name
        file.write_text(f'#!/bin/sh\necho "{name} $*" >>{self._log}\n{body}\n')
        file.chmod(0o755)

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        base_dir = str(self.base_dir)
        environment = {
            "PATH": f"{base_dir}/bin:/usr/bin:/bin",
            "TB_HOME": base_dir,
            "TB_SID": self.sid,
        }
        return subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=False)

    def run_script(self, module: str, name: str) -> subprocess.CompletedProcess[str]:
        return self.run("dash", "-c", (LIBRARY_DIR / module / "scripts" / name).read_text())

    @property
    def sid(self) -> str:
        return f"test{os.getpid()}"

    @property
    def calls(self) -> list[str]:
        return [line.strip() for line in self._log.read_text().splitlines()]


@pytest.fixture
def programs(tmp_path: Path) -> StubPrograms:
    return StubPrograms(tmp_path)


@pytest.fixture
def processes() -> Iterator[list[subprocess.Popen[bytes]]]:
    started: list[subprocess.Popen[bytes]] = []
    yield started
    for process in started:
        process.kill()
        process.communicate()


def start_idle_process(*title: str) -> subprocess.Popen[bytes]:
    """Start an idle process with this command line, and return once it runs."""
    command = [title[0], "-c", "echo; read line", *title[1:]]
    process = subprocess.Popen(command, executable="dash", stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    assert process.stdout is not None
    process.stdout.readline()
    return process


@pytest.mark.parametrize("alive", [True, False])
def test_tibero_checks_its_own_instance_and_cleans_up_only_when_it_is_dead(
    programs: StubPrograms, processes: list[subprocess.Popen[bytes]], alive: bool
) -> None:
    programs.add("tbdown")
    programs.add("tbboot")
    processes.append(start_idle_process("tblistener", "-SVR_SID", programs.sid))
    processes.append(start_idle_process("tbsvr", "-t", "NORMAL", "-SVR_SID", programs.sid + ("" if alive else "2")))
    assert programs.run_script("tibero", "status.sh").returncode == (0 if alive else 1)
    programs.run_script("tibero", "start.sh")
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
def test_container_that_a_fence_would_not_kill_is_refused(
    programs: StubPrograms, driver: str, parent: str, restart: str, advice: str | None
) -> None:
    cases = f"*CgroupDriver*) echo {driver};; *CgroupParent*) echo {parent};; *RestartPolicy*) echo {restart};;"
    programs.add("docker", f'case "$*" in {cases} esac')
    unmet = [
        requirement.message
        for requirement in builtin_modules()["docker"].requirements
        if "docker" in " ".join(requirement.test)
        and programs.run(
            *(templates.substitute_placeholders(arg, {"container": "web"}) for arg in requirement.test)
        ).returncode
    ]
    assert [advice in text for text in unmet] == ([True] if advice else [])


@pytest.mark.parametrize(
    ("cgroups", "restart", "advice"),
    [("disabled", "", None), ("default", "no", "--cgroups=disabled"), ("disabled", "always", "--restart=no")],
)
def test_podman_container_that_a_fence_would_not_kill_is_refused(
    programs: StubPrograms, cgroups: str, restart: str, advice: str | None
) -> None:
    programs.add("podman", f'case "$*" in *Cgroups*) echo {cgroups};; *RestartPolicy*) echo {restart};; esac')
    requirements = render_requirements(builtin_modules()["podman"], {"container": "web"}, "web")
    unmet = [message for command, message in requirements.items() if programs.run("sh", "-c", command).returncode]
    assert [advice in text for text in unmet] == ([True] if advice else [])


def test_k3s_pods_stop_after_server_and_are_covered_by_fence() -> None:
    rendered = render_objects("k3s", parameter_combinations(builtin_modules()["k3s"])[0])
    (pods,) = (obj.application for obj in rendered if obj.application.spec.runs_in)
    (server,) = (obj.systemd_unit for obj in rendered if ref_of(obj).kind == "SystemdUnit")
    assert "kubepods.slice" in pods.spec.runs_in
    assert pods.metadata.name in server.spec.after


def test_stopping_k3s_terminates_its_pods_and_unmounts_only_their_mounts(
    programs: StubPrograms, processes: list[subprocess.Popen[bytes]]
) -> None:
    processes.append(pod := start_idle_process("pod"))
    procs = programs.base_dir / "kubepods.slice/pod1.scope/cgroup.procs"
    procs.parent.mkdir(parents=True)
    procs.write_text(f"{pod.pid}\n")
    mounts = "/ /var/lib/rancher/k3s /run/k3s/containerd/1/rootfs /var/lib/kubelet /var/lib/kubelet/pods/1/volumes/a"
    programs.add("findmnt", f'case "$*" in *cgroup2*) echo {programs.base_dir};; *) printf "%s\\n" {mounts};; esac')
    programs.add("sleep", f": >{procs}")
    programs.add("umount")
    assert programs.run_script("k3s", "stop-pods.sh").returncode == 0
    assert pod.wait(60) == -signal.SIGTERM
    assert [call for call in programs.calls if call.startswith("umount")] == [
        "umount /var/lib/kubelet/pods/1/volumes/a",
        "umount /run/k3s/containerd/1/rootfs",
    ]


@pytest.mark.parametrize("module", ["oracle", "tibero", "altibase"])
@pytest.mark.parametrize("is_running", [True, False])
def test_files_of_running_database_are_not_copied_to_new_volume(
    programs: StubPrograms, module: str, is_running: bool
) -> None:
    programs.add("pgrep", f"exit {0 if is_running else 1}")
    (step,) = yaml.safe_load((LIBRARY_DIR / module / "module.yaml").read_text("utf-8"))["prepare"]
    assert bool(programs.run(*step["run"]).returncode) == is_running
