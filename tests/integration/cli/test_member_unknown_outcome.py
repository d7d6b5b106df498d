"""Tests for the files that ``hasys node`` keeps and the messages that it prints when a response is lost."""

import asyncio
import signal
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

import pytest
from click.testing import Result

from hasys.cli.commands import member
from hasys.model.errors import HasysError, NoMajority, Refused, TimedOut, Unavailable, Unknown, Unreached
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.messages import english, starts_with_message


@dataclass
class FakeMembership:
    """A fake client that serves membership requests and raises the configured errors."""

    add_error: HasysError | None = None
    remove_error: HasysError | None = None
    names: list[str] = field(default_factory=lambda: ["n1", "n2"])

    async def __aenter__(self) -> FakeMembership:
        return self

    async def __aexit__(self, *_: object) -> None: ...

    async def members(self) -> api.ListMembersResponse:
        views = [api.MemberView(name=n, role="Voter", state="Follower", addresses=["127.0.0.9"]) for n in self.names]
        return api.ListMembersResponse(members=views)

    async def list(self, kind: str) -> api.ListResponse:
        return api.ListResponse()

    async def add_member(self, name: str, spec: pb.NodeSpec, *, new_machine: bool) -> api.ChangeMemberResponse:
        if self.add_error:
            raise self.add_error
        self.names.append(name)
        return api.ChangeMemberResponse()

    async def remove_member(self, name: str) -> api.ChangeMemberResponse:
        if self.remove_error:
            raise self.remove_error
        return api.ChangeMemberResponse()


@pytest.fixture
def membership(monkeypatch: pytest.MonkeyPatch) -> FakeMembership:
    """Return the fake cluster that the commands connect to. A new member's directory is created empty."""

    def create_member_dir(new: member.NewMember, existing: api.ListMembersResponse) -> Path:
        target = new.out / new.member.name
        target.mkdir()
        return target

    fake = FakeMembership()
    monkeypatch.setattr("hasys.cli.cluster_connection.connect", lambda: fake)
    monkeypatch.setattr("hasys.api.client.load_context", lambda path: SimpleNamespace(cluster="demo"))
    monkeypatch.setattr(member, "_create_member_dir", create_member_dir)
    return fake


def run_member(hasys: Run, out: Path, *args: str) -> Result:
    return hasys("node", *args, "--address", "127.0.0.9", "--ca", out, "--save-to", out)


@pytest.mark.parametrize("error", [TimedOut("no answer within 20 s"), Unknown("the answer was lost")])
def test_add_with_unknown_outcome_keeps_directory_and_explains_next_step(
    hasys: Run, membership: FakeMembership, tmp_path: Path, error: HasysError
) -> None:
    membership.add_error = error
    result = run_member(hasys, tmp_path, "add", "n4")
    assert (tmp_path / "n4").exists(), "it may be a member, and its keys are nowhere else"
    assert result.exit_code == 4
    (line,) = result.stderr.splitlines()
    assert line == f"hasys: {error}; " + english("member_workflow.directory_kept", directory=tmp_path / "n4", node="n4")


@pytest.fixture
def ctrl_c() -> Iterator[None]:
    """Restore the default SIGINT handler. Tests that run in the background start with SIGINT ignored."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.mark.usefixtures("ctrl_c")
def test_add_interrupted_by_ctrl_c_keeps_directory_and_reports_it(
    hasys: Run, membership: FakeMembership, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def interrupted(*_: object, **__: object) -> api.ChangeMemberResponse:
        signal.raise_signal(signal.SIGINT)
        await asyncio.sleep(10.0)
        return api.ChangeMemberResponse()

    monkeypatch.setattr(membership, "add_member", interrupted)
    result = run_member(hasys, tmp_path, "add", "n4")
    assert (tmp_path / "n4").exists()
    assert result.exit_code == 130
    assert starts_with_message(result.stderr, "member_workflow.directory_kept", directory=tmp_path / "n4")


@pytest.mark.parametrize(
    "error", [Refused("no"), Unavailable("no leader"), NoMajority("none"), Unreached("unreachable")]
)
def test_add_that_definitely_failed_leaves_no_directory(
    hasys: Run, membership: FakeMembership, tmp_path: Path, error: HasysError
) -> None:
    membership.add_error = error
    result = run_member(hasys, tmp_path, "add", "n4")
    assert not (tmp_path / "n4").exists()
    assert result.stderr == f"hasys: {error}\n"


def test_address_change_with_unknown_outcome_mentions_no_directory(
    hasys: Run, membership: FakeMembership, tmp_path: Path
) -> None:
    membership.add_error = Unknown("the answer was lost")
    assert run_member(hasys, tmp_path, "add", "n2").stderr == "hasys: the answer was lost\n"


@pytest.mark.parametrize(("names", "status"), [(["n1", "n2"], 4), (["n1", "n2", "n4"], 3)])
def test_replace_exits_with_3_only_when_no_member_was_added(
    hasys: Run, membership: FakeMembership, tmp_path: Path, names: list[str], status: int
) -> None:
    membership.names, membership.remove_error = names, Unreached("no server reached")
    result = run_member(hasys, tmp_path, "replace", "n2", "n4")
    assert result.exit_code == status, result.output
    message = english(
        "member_workflow.partly_replaced",
        node="n4",
        old="n2",
        error="no server reached",
        advice=english("member_workflow.repeat_to_continue"),
    )
    assert (message in result.stderr) == (status == 4)
