"""Tests for ``hasys module``, which turns a few parameters into objects and changes nothing without confirmation."""

import json
import re
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import click
import pytest
from click.testing import CliRunner
from google.protobuf.message import Message

from hasys.api.schema.kinds import ref_of
from hasys.api.schema.manifest import load
from hasys.cli.commands.module.parameters import prompt_value
from hasys.config import Member
from hasys.modules.builtin import builtin_modules
from hasys.modules.definition import Parameter
from hasys.modules.test_spec import parse_tests
from hasys.v1 import api_pb2 as api
from hasys.v1 import objects_pb2 as pb
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import group_manifest, manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.cli.simulated_nodes import exited
from tests.support.cli.simulated_volumes import VolumeSteps, respond_ready
from tests.support.messages import english, has_message, pattern

ServerCommands = Callable[[], list[tuple[str, str]]]
INSTALL_MARIADB = ("protect", "--module", "mariadb", "--set", "address=192.0.2.9/24", "--set", "unit=mariadb.service")


@pytest.fixture(autouse=True)
def server_commands(simulated: SimulatedCluster, monkeypatch: pytest.MonkeyPatch) -> ServerCommands:
    """Return a function that lists the commands that were run on the servers, as pairs of node and command."""
    monkeypatch.setattr("hasys.cli.commands.module.commands.local_node_name", lambda: "n2")
    return lambda: [(item.spec.node, " ".join(item.spec.command)) for item in simulated.operations()]


def test_install_shows_plan_and_changes_nothing_without_confirmation(hasys: Run, simulated: SimulatedCluster) -> None:
    result = hasys(*INSTALL_MARIADB)
    assert result.exit_code == 1
    assert "systemctl disable --now mariadb.service" in result.stdout
    assert has_message(result.stdout, "cli_module.plan_outage", names="n2, n1")
    assert "apiVersion" not in result.stdout
    assert len(result.stdout.splitlines()) < 20
    assert has_message(result.stderr, "cli_module.not_confirmed")
    assert all(request.dry_run for request in simulated.sent(api.ApplyRequest))


def test_install_with_yes_prints_no_dry_run(hasys: Run, simulated: SimulatedCluster) -> None:
    result = hasys(*INSTALL_MARIADB, "--yes")
    assert (result.exit_code, "dry run" in result.output, "created" in result.stdout) == (0, False, True), result.output
    assert simulated.get("Group", "mariadb").status.phase == "Running"


@pytest.mark.parametrize(("module", "prompts"), [("mariadb", []), ("postgresql", []), ("redis", ["unit"])])
def test_missing_package_is_found_before_the_remaining_prompts(
    hasys: Run, simulated: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, module: str, prompts: list[str]
) -> None:
    asked: list[str] = []

    def prompt_value(parameter: Parameter, default: str) -> str:
        asked.append(parameter.name)
        return default

    simulated.nodes.run_command = AsyncMock(return_value=exited(1))
    monkeypatch.setattr("hasys.cli.commands.module.parameters.can_prompt", lambda: True)
    monkeypatch.setattr("hasys.cli.commands.module.parameters.prompt_value", prompt_value)
    result = hasys("protect", "--module", module)
    assert (has_message(result.stderr, "module_install.package_missing"), asked) == (True, prompts)


def test_empty_answer_to_a_required_prompt_is_explained() -> None:
    address = builtin_modules()["mariadb"].parameters[0]
    result = CliRunner().invoke(click.command()(lambda: prompt_value(address, "")), input="\n192.0.2.9/24\n")
    assert (result.exit_code, has_message(result.output, "module_parameter.required")) == (0, True)


def test_install_can_write_manifest_instead_of_applying(
    hasys: Run, simulated: SimulatedCluster, tmp_path: Path
) -> None:
    file = tmp_path / "db.yaml"
    assert hasys(*INSTALL_MARIADB, "--group", "db", "--save-to", file).exit_code == 0
    assert "metadata: {name: db-server, group: db}" in file.read_text()
    assert simulated.sent(api.ApplyRequest) == []
    assert "firstCopy: n2 " in file.read_text()  # The node where the command ran.


def test_missing_parameters_are_listed_with_descriptions(hasys: Run) -> None:
    result = hasys("protect", "--module", "mirror", "--set", "folder=/srv/app")
    assert result.exit_code == 1
    assert "--set unit=...: Service name, for example myapp.service" in result.stderr
    assert "--set address=...: " in result.stderr


@pytest.mark.parametrize(
    ("setting", "message"),
    [
        (
            "adress=1",
            pattern(
                "cli_module.unknown_parameter",
                module="mariadb",
                name="'adress'",
                suggestion=english("manifest.suggestion", name="'address'"),
            ),
        ),
        ("address", pattern("cli_module.invalid_setting")),
        ("device=/dev/sdb", pattern("cli_module.parameter_not_applicable", condition="data=volume,disk")),
        (
            "address=192.0.2.9",
            "address: " + pattern("format.prefix_missing", text="'192.0.2.9'", address="192.0.2.9", length=24),
        ),
    ],
    ids=["unknown name", "no value", "not applicable", "no prefix length"],
)
def test_invalid_parameter_is_refused_with_correction(hasys: Run, setting: str, message: str) -> None:
    result = hasys(*INSTALL_MARIADB, "--set", setting)
    assert (result.exit_code, bool(re.search(message, result.stderr))) == (1, True), result.stderr


def test_empty_value_of_a_parameter_that_does_not_apply_is_accepted(hasys: Run, tmp_path: Path) -> None:
    """``hasys module test`` passes an empty value for every optional parameter that would be detected."""
    file = tmp_path / "db.yaml"
    result = hasys(*INSTALL_MARIADB, "--set", "config=local", "--set", "config-file=", "--save-to", file)
    assert result.exit_code == 0, result.stderr
    assert "kind: ConfigFile" not in file.read_text()


def test_address_given_for_network_parameter_is_refused_with_its_network(hasys: Run) -> None:
    parameters = ("address=192.0.2.9/24", "cluster=15/main", "clients=192.0.2.9/24")
    result = hasys(
        "protect", "--module", "postgresql", *(arg for parameter in parameters for arg in ("--set", parameter))
    )
    assert (
        "clients: " + english("format.network_host_bits", text="192.0.2.9/24", network="192.0.2.0/24") in result.stderr
    )


def test_upgrade_keeps_parameters_and_prunes_obsolete_objects(
    hasys: Run, simulated: SimulatedCluster, server_commands: ServerCommands
) -> None:
    group = pb.Group()
    group.metadata.name = "db"
    group.spec.nodes.add(name="n2", priority=100)
    group.spec.module.name, group.spec.module.version = "mariadb", "0"
    group.spec.module.answers.update({"address": "192.0.2.9/24", "unit": "mysql.service", "folder": "/srv/db"})
    obsolete = pb.VirtualIP(metadata=pb.Metadata(name="db-old", group="db"), spec={"address": "192.0.2.8/24"})
    group.spec.module.answers["module.objects"] = "VirtualIP/db-old"
    simulated.put(group, obsolete)
    result = hasys("module", "upgrade", "db", "--set", "address=192.0.2.10/24")
    assert has_message(result.stderr, "cli_module.not_confirmed")
    request = simulated.sent(api.ApplyRequest)[-1]
    refs = [str(ref_of(obj)) for obj in request.objects]
    assert (request.dry_run, request.prune) == (True, True)
    assert not any("db-old" in name for name in refs)
    assert "SystemdUnit/db/db-server" in refs or any("db-server" in name for name in refs)
    assert "disable" not in result.stdout
    # The group itself holds the address, so nothing checks whether it is in use.
    assert not any(re.search(r"192\.0\.2\.(9|10)\b", command) for _, command in server_commands())
    assert simulated.names("Group") == ["db"]


def test_custom_module_is_created_checked_signed_and_installed(
    hasys: Run, tmp_path: Path, cluster_dir: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HASYS_CONTEXT", str(cluster_dir / "client" / "client.yaml"))
    module_dir, file = tmp_path / "scada", tmp_path / "scada.hasys"
    assert hasys("module", "new", module_dir).exit_code == 0
    parameters = ("--set", "unit=scada.service", "--set", "folder=/srv/scada", "--set", "address=192.0.2.9/24")
    assert has_message(hasys("module", "check", module_dir, "--times", "0").stdout, "cli_module.valid")
    packed = hasys("module", "pack", module_dir, "--save-to", file)
    signer = packed.stdout.partition("signed by ")[2].partition("\n")[0]
    assert hasys("module", "show", file).exit_code == 0  # Viewing a module requires no trust.
    refused = hasys("protect", "--module", file, *parameters, "--save-to", tmp_path / "a.yaml")
    assert has_message(refused.stderr, "cli_module.untrusted_signer", key=signer)
    assert (
        hasys("protect", "--module", file, *parameters, "--key", signer, "--save-to", tmp_path / "a.yaml").exit_code
        == 0
    )
    assert hasys("protect", "--module", file, *parameters, "--save-to", tmp_path / "b.yaml").exit_code == 0


@pytest.mark.parametrize(
    ("test", "message"),
    [
        ("write: x\n", pattern("module_test_spec.field_missing", name="kill")),
        (
            "write: x\nkill: y\nreed: z\n",
            pattern(
                "module_test_spec.unknown_field", name="'reed'", advice=english("manifest.suggestion", name="'read'")
            ),
        ),
        (
            "write: x\nkill: y\nset: {unitt: a}\n",
            pattern(
                "module_test_spec.unknown_parameter",
                name="'unitt'",
                advice=english("manifest.suggestion", name="'unit'"),
            ),
        ),
        ("- write\n", pattern("module_test_spec.expected_mapping")),
        ("write: [\n", r"test\.yaml: while parsing"),
    ],
    ids=["missing field", "unknown field", "unknown parameter", "not a mapping", "invalid YAML"],
)
def test_invalid_module_test_is_refused_before_it_runs(hasys: Run, tmp_path: Path, test: str, message: str) -> None:
    module = tmp_path / "own"
    hasys("module", "new", module)
    (module / "test.yaml").write_text(test)
    result = hasys("module", "check", module)
    assert (result.exit_code, bool(re.search(message, result.stderr))) == (1, True), result.stderr


def test_module_test_that_cannot_run_is_a_failure(hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.cli.commands.module.module_test.missing", lambda: "needs root")
    hasys("module", "new", tmp_path / "own")
    result = hasys("module", "check", tmp_path / "own")
    assert (result.exit_code, has_message(result.stderr, "cli_module.lab_unavailable", cause="needs root")) == (1, True)


def test_every_builtin_module_test_sets_required_parameters(hasys: Run) -> None:
    for name, module in builtin_modules().items():
        if parse_tests(module):
            assert has_message(hasys("module", "check", name, "--times", "0").stdout, "cli_module.valid"), name


def test_install_without_confirmation_runs_only_preflight_checks_on_servers(
    hasys: Run, server_commands: ServerCommands
) -> None:
    hasys(*INSTALL_MARIADB)
    assert {node for node, _ in server_commands()} == {"n1", "n2"}
    # Only the probe of the cluster can tell proxy ARP from a machine that has the address.
    assert not any(command.endswith(" 192.0.2.9") for _, command in server_commands())
    assert not any("disable" in command for _, command in server_commands())


def test_discovered_parameter_is_printed_and_can_use_earlier_parameters(hasys: Run, tmp_path: Path) -> None:
    module = tmp_path / "own"
    hasys("module", "new", module)
    definition = (
        (module / "module.yaml")
        .read_text()
        .replace(
            "  - name: address\n", "  - {name: twice, title: Twice, find: [echo, <unit><unit>]}\n  - name: address\n"
        )
    )
    (module / "module.yaml").write_text(definition)
    parameters = ("--set", "unit=a.service", "--set", "folder=/srv/a", "--set", "address=192.0.2.9/24")
    assert has_message(
        hasys("module", "check", module, *parameters, "--times", "0").stdout,
        "cli_module.parameter_detected",
        parameter="twice",
        value="a.servicea.service",
    )


def test_service_is_not_stopped_when_cluster_would_refuse_objects(
    hasys: Run, simulated: SimulatedCluster, server_commands: ServerCommands
) -> None:
    simulated.apply(group_manifest("shop"), manifest_of("VirtualIP", "ip", "address: 192.0.2.9/24", "shop"))
    result = hasys(*INSTALL_MARIADB, "--yes")
    assert (result.exit_code, has_message(result.stderr, "validation.address_in_use")) == (1, True), result.stderr
    assert not any("disable" in command for _, command in server_commands())


INSTALL_ON_VOLUME = (*INSTALL_MARIADB, "--set", "folder=/srv/db", "--set", "data=volume", "--set", "device=/dev/sdb1")


@pytest.fixture
def servers(simulated: SimulatedCluster) -> VolumeSteps:
    """Return two servers, each with an empty /dev/sdb1 of 8 GiB. n2 has 1 GiB of data."""

    def respond(step: str, node: str, arguments: dict[str, Any]) -> Any:
        if step == "stage_part":
            done = nodes.steps.count("stage_part n2") << 29
            sizes = {"resumed": done - (1 << 29), "done": done, "total": 1 << 30}
            return {"is_unused": True, "is_complete": done >= 1 << 30, **sizes}
        return {"used": {"bytes": 1 << 30}, "stage": True}.get(step) or respond_ready(step, node, arguments)

    def note_apply(request: Message) -> None:
        if isinstance(request, api.ApplyRequest):
            nodes.steps.append("try the objects" if request.dry_run else "apply the objects")

    nodes, simulated.before_request = VolumeSteps(simulated, respond), note_apply
    return nodes


def test_empty_disk_becomes_volume_and_is_filled_after_service_stops(
    hasys: Run, simulated: SimulatedCluster, servers: VolumeSteps, server_commands: ServerCommands
) -> None:
    result = hasys(*INSTALL_ON_VOLUME, "--yes")
    assert result.exit_code == 0, result.output
    assert sorted(servers.steps[:2]) == ["check n1", "check n2"]
    assert servers.steps[2:5] == ["used n2", "used n1", "try the objects"]
    assert sorted(servers.steps[5:7]) == ["make n1", "make n2"]
    assert servers.steps[7:] == [
        "first n2",
        *["stage_part n2"] * 2,
        "try the objects",
        "commit n2",
        "apply the objects",
    ]
    assert has_message(result.output, "progress.amount")
    *_, last_preparation = (item for item in server_commands() if not item[1].startswith("hasys node volume"))
    assert last_preparation == ("n1", "systemctl disable --now mariadb.service")
    volume = simulated.get("ReplicatedVolume", "mariadb-data", "mariadb")
    assert (volume.spec.drbd_resource, volume.spec.device) == ("mariadb-data", "/dev/drbd2")
    parameters = simulated.get("Group", "mariadb").spec.module.answers
    assert parameters["device"] == "/dev/drbd2"  # An upgrade must not create a second volume.


def test_disk_is_untouched_without_confirmation(hasys: Run, servers: VolumeSteps) -> None:
    result = hasys(*INSTALL_ON_VOLUME)
    assert has_message(result.stdout, "cli_module.plan_volume", device="/dev/drbd2", directory="/srv/db", node="n2")
    assert has_message(result.stderr, "cli_module.not_confirmed")
    assert servers.steps[-1] == "try the objects"


def test_data_larger_than_disk_is_refused_before_anything_is_created(hasys: Run, servers: VolumeSteps) -> None:
    original = servers.respond
    servers.respond = lambda step, *args: {"bytes": 1 << 33} if step == "used" else original(step, *args)
    result = hasys(*INSTALL_ON_VOLUME, "--yes")
    assert has_message(
        result.stderr,
        "volume_workflow.disk_too_small",
        directory="/srv/db",
        used="8GiB",
        disk="/dev/sdb1",
        capacity="7.2GiB",
    )
    assert "make n1" not in servers.steps


def test_service_gets_separate_address_at_remote_site_and_stores_it(
    hasys: Run, simulated: SimulatedCluster, tmp_path: Path
) -> None:
    simulated.add_member(Member("dr1", "Observer", ("198.51.100.7",), site="busan", copies=True))
    result = hasys(*INSTALL_MARIADB, "--group", "db", "--save-to", tmp_path / "without.yaml")
    assert has_message(
        result.stdout,
        "site_address.add_option",
        reason=english("site_address.outside_network", nodes="dr1", site="busan", address="192.0.2.9"),
        option="--site-address",
        site="busan",
    )
    assert "spec: {address: 192.0.2.9/24, nodes: [n2, n1]}" in (tmp_path / "without.yaml").read_text()
    file = tmp_path / "db.yaml"
    result = hasys(*INSTALL_MARIADB, "--site-address", "busan=198.51.100.9/24", "--group", "db", "--save-to", file)
    assert has_message(result.stdout, "site_address.client_hint", site="busan", address="198.51.100.9")
    objects = load([("db.yaml", file.read_text())]).objects
    specs = {obj.virtual_ip.metadata.name: obj.virtual_ip.spec for obj in objects if obj.HasField("virtual_ip")}
    assert {name: (spec.address, list(spec.nodes)) for name, spec in specs.items()} == {
        "db-ip": ("192.0.2.9/24", ["n2", "n1"]),
        "db-ip-busan": ("198.51.100.9/24", ["dr1"]),
    }
    assert objects[0].group.spec.module.answers["site-address"] == "busan=198.51.100.9/24"


def test_show_does_not_list_a_conditional_parameter_as_required(hasys: Run, tmp_path: Path) -> None:
    parameters = "[{name: address, type: address}, {name: gateway, when: {address: '*'}}]"
    (tmp_path / "module.yaml").write_text(f"{{name: shop, version: '1', parameters: {parameters}}}")
    (tmp_path / "objects.yaml").touch()
    rows = {row[0]: row for line in hasys("module", "show", tmp_path).stdout.splitlines() if (row := line.split())}
    assert (rows["address"][2], rows["gateway"][2]) == ("required", "conditional")


def test_preview_as_json_changes_nothing_and_pins_the_installation(hasys: Run, server_commands: ServerCommands) -> None:
    install = (*INSTALL_MARIADB, "--display-name", "고객 DB")
    preview = json.loads(hasys(*install, "--dry-run", "-o", "json").stdout)
    assert preview["objects"][0]["metadata"] == {"name": "mariadb", "labels": {"hasys.display": "고객 DB"}}
    assert (preview["preparation"], preview["obstacles"]) == (["systemctl disable --now mariadb.service"], [])

    refused = hasys(*install, "--set", "folder=/srv/other", "--expect", preview["fingerprint"], "--yes")
    assert has_message(refused.stderr, "cli_module.proposal_changed")
    assert not any("disable" in command for _, command in server_commands())
    assert hasys(*install, "--expect", preview["fingerprint"], "--dry-run").exit_code == 0


def test_preview_as_json_reports_a_refusal_as_an_obstacle(hasys: Run) -> None:
    result = hasys(*INSTALL_MARIADB, "--node", "w", "--dry-run", "-o", "json")
    assert has_message(json.loads(result.stdout)["obstacles"][0], "module_install.ineligible_node")
