"""Test that one command puts the data of the losing server back into service, and that another returns from there."""

import json
import re
import shlex
from collections.abc import Sequence

import pytest

from hasys.lab.shell import until
from tests.support.lab.commands import CommandResult, run_hasys
from tests.support.lab.environment import lab_or_skip
from tests.support.lab.gateway_services import WAIT_SECONDS, DatabaseService, DirectoryService, GatewayServices
from tests.support.lab.replicated_directory import PATH, mount_node_disks
from tests.support.messages import english, has_message, pattern

pytestmark = [pytest.mark.lab, pytest.mark.timeout(600)]

_WAY_BACK = re.compile(pattern("cli_put_back.done", command=re.compile(r"hasys\s([^']+)")))
_DATE = re.compile(r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d \S+")


def run(pair: GatewayServices, node: str, *argv: str, feed: str = "") -> CommandResult:
    context = ("--context", str(pair.cluster.client_settings))
    return run_hasys(pair.cluster.machine(node), (*context, *argv), feed, 2 * WAIT_SECONDS)


def check(pair: GatewayServices, node: str, *argv: str, feed: str = "") -> str:
    result = run(pair, node, *argv, feed=feed)
    assert result.status == 0, result.out + result.err
    return result.out


def shell(pair: GatewayServices, node: str, script: str) -> str:
    return pair.cluster.machine(node).run("env", "-C", PATH, "sh", "-ec", script)


def list_files(pair: GatewayServices, node: str) -> str:
    """Return the names, modes and contents in the directory, apart from the journal that the client writes."""
    return shell(pair, node, "{ find . -printf '%p %m\\n'; grep -r --exclude=journal '' .; } | sort")


def config(pair: GatewayServices, node: str) -> tuple[str, str]:
    return "--config", str(pair.cluster.folder / node / "node.yaml")


def find_entries(pair: GatewayServices, node: str, location: str) -> list[str]:
    entries = json.loads(check(pair, node, "data", "quarantine", "list", "-o", "json", *config(pair, node)))
    return [entry["id"] for entry in entries if location in entry["location"]]


def let_n2_replace_n1(pair: GatewayServices) -> tuple[list[set[int]], str]:
    """Let n1 serve alone, and then n2 on its older data. Return the requests and the files that n1 had."""
    lab = pair.lab
    assert pair.settle() == ("n1", "n2")
    shell(pair, "n1", "for name in edited renamed removed same; do echo both >$name; done; sync .")
    lab.power_off("n2")
    pair.wait_for_answers()
    shell(pair, "n1", "echo n1 >edited; mkdir new; mv renamed new/; rm removed; chmod 600 same; sync . new *")
    pair.wait_for_answers()
    acknowledged, files = [service.acknowledged() for service in pair.services], list_files(pair, "n1")
    lab.power_off("n1")
    lab.power_on("n2")
    recover, step = ("recover", *config(pair, "n2")), english("recover.step_continue_alone", node="n2")
    until(lambda: step in run(pair, "n2", *recover, "--dry-run").out, WAIT_SECONDS, "a plan", every=1.0)
    check(pair, "n2", *recover, "--yes", "--accept-loss")
    pair.wait_for_answers()
    lab.power_on("n1")
    assert pair.settle()[0] == "n2"
    shell(pair, "n2", "echo later >same; echo n2 >added")
    return acknowledged, files


def put_back(pair: GatewayServices, group: str, entries: Sequence[str], node: str = "n2") -> list[str]:
    """Confirm the restore at its prompt, and return the arguments of the command that leads back."""
    options = [word for entry in entries for word in ("--quarantine", entry)]
    output = check(pair, node, "data", "restore", group, *options, feed="y\n")
    assert has_message(output, "cli_put_back.part", time=_DATE), output
    assert has_message(output, "cli_put_back.present", time=_DATE), output
    way_back = _WAY_BACK.search(output)
    assert way_back, output
    return shlex.split(way_back[1])


def kill_after_the_stop(pair: GatewayServices, group: str, entry: str) -> None:
    """Begin to put an entry back, and kill the command once the group has left n2."""
    client, command = pair.lab.client, pair.cluster.command("data", "restore", group, "--quarantine", entry, "--yes")
    address = next(service.address for service in pair.services if service.group == group)
    with client.spawn(*command) as process:
        try:
            until(lambda: address not in pair.cluster.machine("n2").run("ip", "address"), WAIT_SECONDS, "the stop")
            assert process.poll() is None
        finally:
            client.kill_all("--quarantine")
            process.kill()


@pytest.mark.parametrize("returns", [False, pytest.param(True, marks=pytest.mark.deep)])
def test_directory_and_database_of_the_losing_server_return_into_service(returns: bool) -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService, DatabaseService])
        of_n1, files_of_n1 = let_n2_replace_n1(pair)
        assert all(numbers - service.stored("n2") for numbers, service in zip(of_n1, pair.services, strict=True))
        of_n2, files_of_n2 = [service.stored("n2") for service in pair.services], list_files(pair, "n2")
        assert all(pair.cluster.group(service.group)["divergedWrites"] for service in pair.services)
        (differences,), (whole,) = find_entries(pair, "n1", "/kept-"), find_entries(pair, "n1", "/whole-")

        refusal = run(pair, "n2", "data", "restore", "shop", "--quarantine", differences, "--yes").err
        assert has_message(refusal, "quarantine_restore.only_differences", node="n1")
        assert whole in refusal
        assert run(pair, "n2", "data", "restore", "shop", "--quarantine", whole, feed="n\n").status
        assert list_files(pair, "n2") == files_of_n2

        ways_back = [put_back(pair, "shop", [whole]), put_back(pair, "db", find_entries(pair, "n1", ".quarantine/"))]
        assert list_files(pair, "n1") == files_of_n1
        for service, kept, replaced in zip(pair.services, of_n1, of_n2, strict=True):
            assert kept <= service.stored("n1")
            assert replaced - service.stored("n1")
        assert pair.settle() == ("n1", "n2")
        assert not any("divergedWrites" in pair.cluster.group(service.group) for service in pair.services)
        pair.move_to("n2")
        assert list_files(pair, "n2") == files_of_n1
        assert all(numbers <= service.stored("n2") for numbers, service in zip(of_n1, pair.services, strict=True))

        if returns:
            for command in ways_back:
                check(pair, "n1", *command, "--yes")
            assert list_files(pair, "n1") == files_of_n2
            assert all(numbers <= service.stored("n1") for numbers, service in zip(of_n2, pair.services, strict=True))
            assert pair.settle() == ("n1", "n2")


@pytest.mark.deep
def test_files_and_database_of_one_group_return_only_together() -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DatabaseService])
        (database,) = pair.services
        mount_node_disks(pair.cluster)
        header = "apiVersion: hasys/v1\nkind: ReplicatedDirectory\nmetadata: {name: data, group: db}\n"
        pair.cluster.apply(f"{header}spec: {{path: {PATH}}}\n")
        until(lambda: "fuse" in shell(pair, "n1", "stat -f -c %T ."), WAIT_SECONDS, "the directory to be mounted")
        (of_n1,), files_of_n1 = let_n2_replace_n1(pair)
        of_n2, files_of_n2 = database.stored("n2"), list_files(pair, "n2")
        entries = find_entries(pair, "n1", "/whole-") + find_entries(pair, "n1", ".quarantine/")

        for entry, other in (entries, entries[::-1]):
            refusal = run(pair, "n2", "data", "restore", "db", "--quarantine", entry, "--yes").err
            assert has_message(refusal, "quarantine_restore.mixture")
            assert other in refusal

        (differences,) = find_entries(pair, "n1", "/kept-")  # The steps that its refusal advises.
        check(pair, "n1", "data", "quarantine", "export", differences, "/run/found", *config(pair, "n1"))
        assert pair.cluster.machine("n1").run("cat", "/run/found/edited").strip() == "n1"

        way_back = put_back(pair, "db", entries)
        assert (list_files(pair, "n1"), of_n1 - database.stored("n1")) == (files_of_n1, set())
        assert pair.settle() == ("n1", "n2")
        pair.move_to("n2")
        assert (list_files(pair, "n2"), of_n1 - database.stored("n2")) == (files_of_n1, set())
        check(pair, "n1", *way_back, "--yes")
        assert (list_files(pair, "n1"), of_n2 - database.stored("n1")) == (files_of_n2, set())


@pytest.mark.deep
def test_data_returns_while_the_other_server_is_off_and_stays_when_that_boots() -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService, DatabaseService])
        files, database = pair.services
        (in_files, in_database), files_of_n1 = let_n2_replace_n1(pair)
        lab.power_off("n2")
        pair.wait_for_answers()
        put_back(pair, "shop", find_entries(pair, "n1", "/whole-"), "n1")
        assert (list_files(pair, "n1"), in_files - files.stored("n1")) == (files_of_n1, set())

        (entry,) = find_entries(pair, "n1", ".quarantine/")
        refusal = run(pair, "n1", "data", "restore", "db", "--quarantine", entry, "--yes").err
        assert has_message(refusal, "local_operation.needs_majority"), refusal
        check(pair, "n1", "recover", "--yes", *config(pair, "n1"))
        put_back(pair, "db", [entry], "n1")
        assert in_database <= database.stored("n1")

        for service in pair.services:
            service.forget_requests()
        pair.wait_for_answers()
        lab.power_on("n2")
        assert pair.settle() == ("n1", "n2")
        pair.move_to("n2")
        assert list_files(pair, "n2") == files_of_n1
        for service, kept in zip(pair.services, (in_files, in_database), strict=True):
            assert (kept - service.stored("n2"), service.missing("n2")) == (set(), set())


@pytest.mark.deep
def test_service_returns_with_whole_data_after_the_command_was_killed() -> None:
    with lab_or_skip() as lab:
        pair = GatewayServices(lab, [DirectoryService, DatabaseService])
        of_n1, files_of_n1 = let_n2_replace_n1(pair)
        of_n2, files_of_n2 = [service.stored("n2") for service in pair.services], list_files(pair, "n2")
        entries = {"shop": find_entries(pair, "n1", "/whole-"), "db": find_entries(pair, "n1", ".quarantine/")}
        for group, (entry,) in entries.items():
            kill_after_the_stop(pair, group, entry)
        pair.wait_for_answers()

        for service in pair.services:
            service.forget_requests()
        active, standby = pair.settle()
        assert list_files(pair, active) in (files_of_n1, files_of_n2)
        served = [service.stored(active) for service in pair.services]
        for numbers, first, second in zip(served, of_n1, of_n2, strict=True):
            assert first <= numbers or second <= numbers
        pair.move_to(standby)  # The abandoned request must not take effect at a later start.
        assert all(numbers <= service.stored(standby) for numbers, service in zip(served, pair.services, strict=True))

        for group, names in entries.items():
            put_back(pair, group, names)
        assert list_files(pair, "n1") == files_of_n1
        assert all(numbers <= service.stored("n1") for numbers, service in zip(of_n1, pair.services, strict=True))
        assert pair.settle() == ("n1", "n2")
