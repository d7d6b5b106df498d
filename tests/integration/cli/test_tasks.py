"""Tests with real stores for tasks: who may start and see them, approval, and work without a majority."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from hasys.api.client import Client, join_manager, load_context
from hasys.api.schema.errors import Denied, ElevationRequired, Invalid
from hasys.model.errors import NotFound
from hasys.v1 import api_pb2 as api
from tests.support.cli.fixtures import Run
from tests.support.cli.join_servers import join_server_pids
from tests.support.cli.real_cluster import RealCluster
from tests.support.messages import english
from tests.support.ports import free_port

__all__ = ["join_server_pids"]

pytestmark = pytest.mark.slow

ACCESS = "---\n".join(
    f"apiVersion: hasys/v1\nkind: Access\nmetadata: {{name: {name}}}\nspec: {{person: {name}, role: {role}}}\n"
    for name, role in (("kim", "Administrator"), ("lee", "Operator"), ("park", "Viewer"))
)
GROUP = "apiVersion: hasys/v1\nkind: Group\nmetadata: {name: web}\nspec: {nodes: [{name: n1}]}\n"


class Manager:
    """The certificate of an enrolled manager, through which the tests call the Tasks service."""

    def __init__(self, cluster: RealCluster, directory: Path, ceiling: str) -> None:
        self.join_port = str(free_port())
        invite = ("manager", "invite", "office", "--ceiling", ceiling, "--yes", "--join-port", self.join_port)
        self._context = load_context(asyncio.run(join_manager(cluster.run_ok(*invite).splitlines()[-1], directory)))
        self._cluster = cluster
        cluster.wait_until(self._is_known_to_n2, "n2 to apply the enrollment")

    def _is_known_to_n2(self) -> bool:
        """A node authorizes tasks by its own state, which on a follower may be a heartbeat behind."""
        try:
            self.call("kim", "List", api.ListTasksRequest(node="n2"), api.ListTasksResponse)
        except Denied:
            return False
        return True

    def call(self, user, method, request, response=api.Task, elevated=False):
        async def call():
            async with Client(self._context) as client:
                on_behalf = client.on_behalf(user, elevated=elevated)
                return await on_behalf.call(f"/hasys.v1.Tasks/{method}", request, response, 20)

        return asyncio.run(call())

    def submit(self, user, *arguments, approval=False, elevated=False, request_id="", **spec):
        spec = api.TaskSpec(arguments=arguments, **spec)
        request = api.SubmitTaskRequest(node="n2", spec=spec, await_approval=approval, request_id=request_id)
        return self.call(user, "Submit", request, elevated=elevated)

    def get(self, user, task):
        return self.call(user, "Get", api.TaskRequest(node=task.node, id=task.id))

    def wait(self, user, task):
        self._cluster.wait_until(lambda: self.get(user, task).state != "Running", "the task to end")
        return self.get(user, task)


@pytest.fixture
def cluster(hasys: Run, tmp_path: Path, join_server_pids: object) -> Iterator[RealCluster]:
    real_cluster = RealCluster(hasys, tmp_path / "c")
    real_cluster.init()
    real_cluster.wait_until(lambda: real_cluster.run("apply", "-f", "-", text=ACCESS).exit_code == 0, "the level")
    yield real_cluster
    real_cluster.close()


def test_task_runs_only_after_approval_below_the_ceiling_admin(cluster: RealCluster, tmp_path: Path) -> None:
    manager = Manager(cluster, tmp_path / "manager", "editor")
    with pytest.raises(Denied):
        manager.submit("kim", "version", elevated=True)
    with pytest.raises(Denied):
        manager.submit("park", "version", approval=True)
    with pytest.raises(Invalid):
        manager.submit("lee", "version", approval=True, files={"../task": b""})

    request = {"approval": True, "input": GROUP, "title": "web\x1b[2J", "request_id": "1"}
    task = manager.submit("lee", "apply", "-f", "-", **request)
    assert manager.submit("lee", "apply", "-f", "-", **request) == task
    with pytest.raises(Denied):
        manager.call(
            "kim", "Approve", api.ApproveTaskRequest(node="n2", id=task.id, created=task.created), elevated=True
        )
    with pytest.raises(NotFound):
        manager.get("kim", task)
    assert task.id in cluster.run_ok("manager", "approve")
    unconfirmed = cluster.run("manager", "approve", task.id)
    assert unconfirmed.exit_code == 1
    assert "  | metadata: {name: web}\n" in unconfirmed.stdout
    assert english("cli_approve.title", title="web\\x1b[2J") in unconfirmed.stdout
    assert manager.get("lee", task).state == "WaitingForApproval"

    assert "web" in cluster.run_ok("manager", "approve", task.id.upper(), "--yes").splitlines()[-1]
    assert manager.get("lee", task).state == "Succeeded"
    assert "lee via office, approved by admin" in cluster.run_ok("events", "-o", "json")
    assert b"kind: Group" not in (cluster.directory / "n2/data/tasks" / task.id / "task").read_bytes()
    assert task.id in cluster.run_refused("manager", "approve", task.id, "--yes")

    rejected = manager.submit("lee", "delete", "group", "web", approval=True)
    cluster.run_ok("manager", "approve", rejected.id, "--reject")
    assert manager.get("lee", rejected).state == "Cancelled"
    assert "zzzzzz" in cluster.run_refused("manager", "approve", "zzzzzz")

    secret = {"approval": True, "secrets": {"passphrase-file": b"open sesame"}}
    with pytest.raises(Invalid):
        manager.submit("lee", "run", "sh", **secret)
    export = manager.submit("lee", "data", "backup", "web", "--repository=/mnt/nas", **secret)
    review = cluster.run("manager", "approve", export.id).stdout
    assert english("cli_approve.exports_data") in " ".join(review.split())
    assert "sesame" not in f"{review}{export}{manager.get('lee', export)}"
    assert b"sesame" not in (cluster.directory / "n2/data/tasks" / export.id / "task").read_bytes()

    cluster.kill("n1", "w")
    cluster.wait_until(lambda: '"quorum": true' not in cluster.run("status", "-o", "json").stdout, "the quorum loss")
    cluster.run_ok("manager", "approve", manager.submit("lee", "version", approval=True).id, "--yes")


def test_administrator_task_starts_at_once_and_outlives_the_store(cluster: RealCluster, tmp_path: Path) -> None:
    manager = Manager(cluster, tmp_path / "manager", "admin")
    with pytest.raises(ElevationRequired):
        manager.submit("kim", "version")
    with pytest.raises(Denied):
        manager.submit("lee", "version", elevated=True)

    backup = manager.wait(
        "kim", manager.submit("kim", "backup", "saved", "--no-encryption", elevated=True, files={"unused": b"x"})
    )
    assert (backup.state, [file.name for file in backup.files]) == ("Succeeded", ["saved"]), backup.errors
    read = api.ReadTaskFileRequest(node="n2", id=backup.id, name="saved")
    assert len(manager.call("kim", "ReadFile", read, api.ReadTaskFileResponse).content) == backup.files[0].size
    with pytest.raises(NotFound):
        manager.call("lee", "ReadFile", read, api.ReadTaskFileResponse)
    read.name = "../task"
    with pytest.raises(NotFound):
        manager.call("kim", "ReadFile", read, api.ReadTaskFileResponse)

    assert backup.HasField("join_command")
    assert not backup.join_command
    invite = ("node", "invite", "w", "--join-port", manager.join_port)
    invited = manager.wait("kim", manager.submit("kim", *invite, elevated=True, language="ko"))
    assert invited.join_command.startswith("hasys join "), invited.errors
    assert f"  {invited.join_command}\n" in invited.output
    assert "hasys join" not in str(manager.call("kim", "List", api.ListTasksRequest(), api.ListTasksResponse))

    cancelled, killed = (manager.submit("kim", "status", "--watch", elevated=True) for _ in range(2))
    cluster.wait_until(lambda: all(manager.get("kim", task).output for task in (cancelled, killed)), "their output")
    waiting = manager.submit("lee", "data", "backups", approval=True, secrets={"passphrase-file": b"open sesame"})
    cluster.kill("n2")
    cluster.start(["n2"])
    cluster.wait_until(lambda: cluster.run("manager", "approve").stderr == "", "n2 to respond")
    assert manager.get("lee", waiting).state == "Expired", "a task must not run without its secrets"
    assert manager.get("kim", cancelled).state == "Running"
    manager.call("kim", "Cancel", api.TaskRequest(node="n2", id=cancelled.id))
    assert manager.wait("kim", cancelled).state in ("Cancelled", "Succeeded")  # A watch may end normally on Ctrl-C.

    directory = str(cluster.directory / "n2/data/tasks" / killed.id)
    (runner,) = (
        process for process in psutil.process_iter(["cmdline"]) if directory in (process.info["cmdline"] or ())
    )
    for process in (runner, *runner.children()):
        process.kill()
    assert manager.wait("kim", killed).state == "Interrupted"
