"""The files and the supervision of a Compose project, with a fake Docker."""

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from hasys.comparison.containers import describe_image
from hasys.features.protect.steps.preparation import images
from hasys.linux import cgroup, cgroup_migration
from hasys.model import cgroup_path_validation
from hasys.model.compose import fenced_cgroups_of, slice_of
from hasys.model.difference_rules import are_equivalent
from hasys.model.errors import Refused
from hasys.node.compose import layers, lifecycle, supervisor
from hasys.node.compose import project as projects
from hasys.node.compose.containers import LABEL_PREFIX, Container
from hasys.node.compose.project import Project
from hasys.util import commands, docker
from tests.support.messages import pattern

CONFIG = {"services": {"web": {"restart": "always", "ports": ["80:80"]}}}
VOLUME = "a" * 64
CLASSIC_IMAGE: dict[str, Any] = {
    "Id": f"sha256:{'1' * 64}",
    "Architecture": "amd64",
    "RootFS": {"Layers": ["sha256:layer"]},
    "Config": {"Cmd": ["serve"], "Volumes": {"/db": {}}, "Env": None, "User": "", "Hostname": "builder"},
}
CONTAINERD_IMAGE = CLASSIC_IMAGE | {"Id": f"sha256:{'2' * 64}", "Config": {"Cmd": ["serve"], "Volumes": {"/db": {}}}}
"""The same image, as a recent Docker with the containerd store describes it."""


class FakeDocker:
    """A daemon with one container."""

    def __init__(self, layer: Path) -> None:
        self.changes: list[str] = []
        self.events = ""
        self.images: dict[str, dict[str, Any]] = {}
        self.container: dict[str, Any] = {
            "Id": "1",
            "Image": "sha256:1",
            "Mounts": [],
            "Config": {"Image": "wiki", "Labels": {f"{LABEL_PREFIX}project": "wiki", f"{LABEL_PREFIX}service": "web"}},
            "HostConfig": {"RestartPolicy": {"Name": "no"}, "CgroupParent": slice_of("wiki")},
            "State": {"Status": "exited", "Running": False, "ExitCode": 1, "StartedAt": "2027"},
            "GraphDriver": {"Data": {"UpperDir": str(layer)}},
        }

    def run(self, *arguments: str, **_: object) -> commands.Result:
        replies = {"ps": "1", "container": json.dumps([self.container]), "events": self.events}
        replies["image"] = json.dumps([self.images[name] for name in arguments[3:] if name in self.images])
        if arguments[0] not in replies:
            self.changes.append(arguments[0])
        if arguments[0] == "load":
            self.images[CONTAINERD_IMAGE["Id"]] = CONTAINERD_IMAGE
            replies["load"] = f"Loaded image ID: {CONTAINERD_IMAGE['Id']}\n"
        elif arguments[0] == "tag" and arguments[1] in self.images:
            self.images[arguments[2]] = self.images[arguments[1]]
        return commands.Result(arguments, 0, replies.get(arguments[0], "").encode())


@pytest.fixture
def project(tmp_path: Path) -> Project:
    return Project("wiki", str(tmp_path), (f"{tmp_path}/compose.yml",), services={"web": 1})


@pytest.fixture
def daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeDocker:
    fake = FakeDocker(tmp_path / "layer")
    monkeypatch.setattr(docker, "run", fake.run)
    monkeypatch.setattr(Project, "read_config", lambda _: CONFIG)
    monkeypatch.setattr(lifecycle, "start", lambda *_: fake.changes.append("up"))
    monkeypatch.setattr(supervisor, "report_file_of", lambda _: tmp_path / "report")
    monkeypatch.setattr(cgroup, "mount_point", lambda: tmp_path / "cgroup")
    return fake


@pytest.mark.parametrize("content", [b"A=1", b"A=1\n", b"COMPOSE_FILE=a.yml\r\n", b""])
def test_environment_file_is_restored(project: Project, tmp_path: Path, content: bytes) -> None:
    file = tmp_path / ".env"
    file.touch(0o600)
    file.write_bytes(content)
    projects.write_override(project, CONFIG)
    projects.write_override(replace(project, files=("/other.yml",)), CONFIG)
    assert file.read_text().count(projects.OVERRIDE_NAME) == 1
    projects.remove_override(project.directory)
    assert (file.read_bytes(), file.stat().st_mode & 0o777) == (content, 0o600)


@pytest.mark.parametrize(
    ("mounts", "is_pinned"),
    [([], True), (["/db"], True), (["db:/db:rw"], False), ([{"source": "db", "target": "/db"}], False)],
)
def test_anonymous_volume_yields_to_the_users_own(project: Project, mounts: list[object], is_pinned: bool) -> None:
    project = replace(project, anonymous_volumes={"web": {"/db": VOLUME}})
    text = projects.render_override(project, {"services": {"web": {"volumes": mounts}}})
    assert (VOLUME in text) == is_pinned
    assert yaml.safe_load(text)["services"]["web"]["restart"] == "no"


def test_layer_data_excludes_logs_and_generated_settings(daemon: FakeDocker, tmp_path: Path) -> None:
    for name in ("app/uploads/1", "app/db.sqlite", "etc/nginx/site", "var/log/access", "app/__pycache__/a.pyc"):
        (tmp_path / "layer" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "layer" / name).write_text("x")
    files = layers.list_changed_files(Container(daemon.container))
    assert files == ["/app/db.sqlite", "/app/uploads/1", "/etc/nginx/site"]
    assert layers.select_data("web", files, ["web:/app/uploads"]) == ["web:/app/db.sqlite"]


def test_crashing_container_is_restarted_until_the_limit(project: Project, daemon: FakeDocker) -> None:
    watcher = supervisor.Supervisor(project, CONFIG, 0)
    watcher.step(0)
    watcher.step(100)
    assert daemon.changes == ["start", "start"]
    with pytest.raises(Refused, match=pattern("compose.keeps_crashing")):
        watcher.step(130)


@pytest.mark.parametrize(("policy", "starts"), [("always", 3), ("no", 0)])
def test_broken_helper_does_not_fail_the_project(
    project: Project, daemon: FakeDocker, monkeypatch: pytest.MonkeyPatch, policy: str, starts: int
) -> None:
    config = {"services": {"web": {"restart": policy}}}
    other = daemon.container | {"Id": "2", "State": {"Status": "running", "Running": True}}
    monkeypatch.setattr(Project, "read_config", lambda _: config)
    monkeypatch.setattr(supervisor, "list_containers", lambda _: [Container(daemon.container), Container(other)])
    watcher = supervisor.Supervisor(project, config, 0)
    for now in (0, 130, 140, 200):
        watcher.step(now)
    assert daemon.changes == ["start"] * starts


def test_image_with_the_same_tag_is_copied_and_the_old_one_kept(
    daemon: FakeDocker, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    daemon.images = {"same": {"Id": "1"}, "moved": {"Id": "2"}}
    monkeypatch.setattr(images, "systemctl", lambda *_: None)
    assert images.list_missing({"same": "1", "moved": "3", "new": "4"}, {}) == ("moved", "new")
    (tmp_path / "archive").touch()
    images.load("moved", tmp_path / "archive")
    assert daemon.changes == ["tag", "load"]


@pytest.mark.parametrize(
    ("change", "is_same"),
    [
        ({}, True),
        ({"RootFS": {"Layers": ["sha256:other"]}}, False),
        ({"Config": {"Cmd": ["serve"], "Volumes": {"/other": {}}}}, False),
        ({"Config": {"Cmd": ["serve"], "Volumes": {"/db": {}}, "Env": ["A=1"]}}, False),
        ({"Architecture": "arm64"}, False),
    ],
)
def test_image_is_compared_by_its_content(daemon: FakeDocker, change: dict[str, Any], is_same: bool) -> None:
    daemon.images = {"wiki": CLASSIC_IMAGE}
    wanted, active = images.identify(["wiki"]), describe_image("wiki")
    daemon.images = {"wiki": CONTAINERD_IMAGE | change}
    assert are_equivalent("image:wiki", active, describe_image("wiki")) == is_same
    assert images.list_missing(*wanted) == (() if is_same else ("wiki",))


def test_node_that_reports_only_the_id_of_an_image_is_compared_by_it(daemon: FakeDocker) -> None:
    daemon.images = {"wiki": CLASSIC_IMAGE}
    assert are_equivalent("image:wiki", describe_image("wiki"), {"value": "1" * 12})
    assert not are_equivalent("image:wiki", {"value": "2" * 12}, describe_image("wiki"))
    assert not are_equivalent("image:wiki", {"value": "2" * 12}, {"value": "1" * 12})


def test_pinned_image_starts_on_a_node_that_gives_it_another_id(
    project: Project, daemon: FakeDocker, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    recorded = CLASSIC_IMAGE["Id"]
    project = replace(project, images={"wiki@sha256:3": recorded})

    def image_in_override() -> str:
        text = projects.render_override(project, {"services": {"web": {"image": "wiki@sha256:3"}}})
        return str(yaml.safe_load(text)["services"]["web"]["image"])

    daemon.images = {recorded: CLASSIC_IMAGE}
    wanted = images.identify([recorded])
    assert image_in_override() == recorded

    daemon.images = {}
    monkeypatch.setattr(images, "systemctl", lambda *_: None)
    (tmp_path / "archive").touch()
    images.load(recorded, tmp_path / "archive")
    assert images.list_missing(*wanted) == ()
    assert daemon.images[image_in_override()] == CONTAINERD_IMAGE
    daemon.container["Config"]["Image"] = image_in_override()
    assert supervisor.list_images(project, [Container(daemon.container)]) == (recorded,)


def test_stopped_container_stays_stopped(project: Project, daemon: FakeDocker) -> None:
    daemon.events = "kill15\nstop"
    watcher = supervisor.Supervisor(project, CONFIG, 0)
    watcher.step(0)
    daemon.events = ""  # Docker keeps only its latest events.
    watcher.step(5)
    assert not daemon.changes


def test_container_outside_the_slice_is_recreated(project: Project, daemon: FakeDocker) -> None:
    daemon.container["State"] |= {"Status": "running", "Running": True}
    daemon.container["HostConfig"] = {"RestartPolicy": {"Name": "always"}, "CgroupParent": ""}
    watcher = supervisor.Supervisor(project, CONFIG, 0)
    watcher.step(0)
    assert daemon.changes == ["update"]
    watcher.step(2)
    watcher.step(20)
    assert daemon.changes[-2:] == ["stop", "up"]


def test_fence_reaches_a_container_before_it_is_recreated(
    project: Project, daemon: FakeDocker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def move(pids: list[int], destination: Path) -> None:
        destination.mkdir()
        (destination.parent / "cgroup.procs").rename(destination / "cgroup.procs")

    monkeypatch.setattr(cgroup_migration, "move", move)
    for container, pids in (("1", "10\n11\n"), ("foreign", "20\n")):
        (scope := tmp_path / f"cgroup/system.slice/docker-{container}.scope").mkdir(parents=True)
        (scope / "cgroup.procs").write_text(pids)
    daemon.container["HostConfig"]["CgroupParent"] = ""
    daemon.container["State"]["Status"] = "created"
    watcher = supervisor.Supervisor(project, CONFIG, 0)
    watcher.step(0)
    daemon.container["State"] |= {"Status": "running", "Running": True}
    watcher.step(0.5)
    fenced = fenced_cgroups_of("wiki")
    assert [pid for path in fenced for pid in cgroup.processes(tmp_path / "cgroup" / path)] == [10, 11]
    assert not any(map(cgroup_path_validation.path_error, fenced))
    assert not daemon.changes


@pytest.mark.parametrize(
    ("parent", "volume"),
    [("custom.slice", VOLUME), ("", "b" * 64)],
    ids=["beyond the fence", "empty volume"],
)
def test_unsafe_container_is_stopped_at_once_and_then_replaced(
    project: Project, daemon: FakeDocker, monkeypatch: pytest.MonkeyPatch, parent: str, volume: str
) -> None:
    monkeypatch.setattr(docker, "inspect", lambda kind, _: [daemon.container] if kind == "container" else [])
    daemon.container["State"] |= {"Status": "running", "Running": True}
    daemon.container["HostConfig"]["CgroupParent"] = parent
    daemon.container["Mounts"] = [{"Type": "volume", "Name": volume, "Destination": "/db", "RW": True}]
    watcher = supervisor.Supervisor(replace(project, anonymous_volumes={"web": {"/db": VOLUME}}), CONFIG, 0)
    watcher.step(0)
    assert VOLUME in project.override_file.read_text()
    assert daemon.changes == ["stop"]
    daemon.container["State"] |= {"Status": "exited", "Running": False}
    watcher.step(2)
    watcher.step(6)
    assert daemon.changes == ["stop", "up"]
    lifecycle.remove_displaced(watcher.project, [Container(daemon.container)])
    assert ("rm" in daemon.changes) == (volume != VOLUME)


@pytest.mark.parametrize("content", ["", "newer"], ids=["empty", "inherited"])
def test_filling_a_volume_keeps_its_contents(
    project: Project, daemon: FakeDocker, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, content: str
) -> None:
    """A container that has never run can have inherited a volume from one that has."""
    old, new = tmp_path / "old/_data", tmp_path / "new/_data"
    for directory, text in ((old, "replicated"), (new, content)):
        directory.mkdir(parents=True)
        if text:
            (directory / "table").write_text(text)
    daemon.container["State"]["Status"] = "created"
    daemon.container["Mounts"] = [{"Type": "volume", "Name": "b" * 64, "Destination": "/db"}]
    volume = {"Name": "b" * 64, "Mountpoint": str(new), "Driver": "local", "Options": None}
    monkeypatch.setattr(docker, "inspect", lambda kind, _: [volume if kind == "volume" else daemon.container])
    project = replace(project, anonymous_volumes={"web": {"/db": VOLUME}}, volumes={VOLUME: str(old)})
    notes = lifecycle._fill_anonymous_volumes(project)
    assert (new / "table").read_text() == "replicated"
    kept = [path for path in new.parent.iterdir() if path != new]
    assert [(path / "table").read_text() for path in kept] == [content] * bool(content)
    assert all(str(path) in "".join(notes) for path in kept)
