"""Tests that run commands against a real server on loopback, with the directories that ``hasys init`` wrote."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.proofs import proves
from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST
from tests.support.cli.terminal import Terminal
from tests.support.messages import english, has_message
from tests.support.ports import free_port

pytestmark = pytest.mark.slow

_COLOR_ESCAPE = re.compile(rb"\x1b\[(\d+;)*([34][0-8]|9\d|10\d)[;m]")


@pytest.fixture
def context(hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """Start a server and return the path of its client settings."""
    out = tmp_path / "c"
    node = f"n1=127.0.0.1:{free_port()}"
    assert hasys("init", "--cluster", "demo", "--node", node, "--save-to", out).exit_code == 0
    command = [sys.executable, "-m", "tests.support.cli.memory_server", str(out / "n1")]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
        assert server.stdout is not None
        assert server.stdout.readline() == b"serving\n"
        monkeypatch.setenv("HASYS_CONTEXT", str(out / "client" / "client.yaml"))
        yield out / "client" / "client.yaml"
        server.kill()


def test_apply_get_change_and_delete(hasys: Run, context: Path) -> None:
    created = hasys("apply", "-f", "-", text=WEB_MANIFEST)
    assert created.stdout == "Group/web created\nVirtualIP/web-ip created\n", created.stderr
    assert hasys("apply", "-f", "-", text=WEB_MANIFEST).stdout == "Group/web unchanged\nVirtualIP/web-ip unchanged\n"

    changed = WEB_MANIFEST.replace("priority: 50", "priority: 60")
    dry = hasys("apply", "-f", "-", "--dry-run", text=changed).stdout
    assert "Group/web configured (dry run)" in dry
    diff_lines = [line.strip() for line in dry.splitlines() if line.startswith(("  +", "  -"))]
    assert diff_lines == ["-    priority: 50", "+    priority: 60"]  # Defaults and identity fields are not in the diff.
    assert hasys("apply", "-f", "-", text=WEB_MANIFEST).stdout.startswith("Group/web unchanged")

    shown = json.loads(hasys("config", "get", "vip/web-ip", "-o", "json").stdout)
    assert shown["spec"] == {
        "address": "10.77.0.100/24", "interface": "eth0", "onStartFailure": "Stop", "announceInterval": "30s",
    }  # fmt: skip
    assert hasys("config", "delete", "group", "web").stdout == "Group/web deleted\n"
    assert hasys("config", "get", "vip").stdout == ""


def test_prune_removes_objects_missing_from_input(hasys: Run, context: Path) -> None:
    hasys("apply", "-f", "-", text=WEB_MANIFEST)
    pruned = hasys("apply", "-f", "-", "--prune", text=WEB_MANIFEST.split("---\n")[0])
    assert pruned.stdout == "Group/web unchanged\nVirtualIP/web-ip pruned\n"


def test_apply_with_a_base_refuses_to_overwrite_a_later_change(hasys: Run, context: Path, tmp_path: Path) -> None:
    base = tmp_path / "base.yaml"
    base.touch()
    conditional = ("apply", "-f", "-", "--prune", "--base", base)
    assert hasys(*conditional, text=WEB_MANIFEST).exit_code == 0
    assert has_message(hasys(*conditional, text=WEB_MANIFEST).stderr, "apply_workflow.changed_since_base")

    group, address = (hasys("config", "get", kind, "-o", "yaml").stdout for kind in ("group/web", "vip/web-ip"))
    mine = WEB_MANIFEST.replace("priority: 50", "priority: 60")
    base.write_text(group)  # The address was added later, and must not be pruned.
    assert has_message(hasys(*conditional, text=mine.split("---\n")[0]).stderr, "apply_workflow.changed_since_base")
    base.write_text(f"{group}---\n{address}")
    assert hasys(*conditional, text=mine).stdout == "Group/web configured\nVirtualIP/web-ip unchanged\n"
    assert has_message(hasys(*conditional, text=WEB_MANIFEST).stderr, "apply_workflow.changed_since_base")


def test_apply_with_a_base_prunes_the_cluster_settings_that_it_omits(hasys: Run, context: Path, tmp_path: Path) -> None:
    fencing = "apiVersion: hasys/v1\nkind: Fencing\nmetadata: {name: n2}\nspec: {agent: fence_dummy}\n"
    hasys("apply", "-f", "-", text=fencing)
    cluster = hasys("config", "get", "cluster/demo", "-o", "yaml").stdout
    (tmp_path / "base.yaml").write_text(f"{cluster}---\n{fencing}")
    result = hasys("apply", "-f", "-", "--prune", "--base", tmp_path / "base.yaml", text=cluster)
    assert result.stdout.endswith("\nFencing/n2 pruned\n"), result.stderr
    assert hasys("config", "get", "fencing").stdout == ""


def test_cross_object_errors_name_file_and_line_and_change_nothing(hasys: Run, context: Path, tmp_path: Path) -> None:
    path = tmp_path / "bad.yaml"
    path.write_text(WEB_MANIFEST.replace("name: n2", "name: n9"))
    result = hasys("apply", "-f", path)
    assert result.exit_code == 1
    assert f"{path}:4: spec.nodes[1].name:" in result.stderr
    assert hasys("config", "get", "groups").stdout == ""


def test_node_certificate_can_read_but_not_apply(hasys: Run, context: Path, tmp_path: Path) -> None:
    directory = context.parent.parent / "n1"
    settings = json.dumps({
        "cluster": "demo",
        "servers": _servers(context),
        "tls": {
            "ca": str(directory / "ca.crt"),
            "certificate": str(directory / "node.crt"),
            "key": str(directory / "node.key"),
        },
    })  # fmt: skip
    (tmp_path / "node.yaml").write_text(settings)
    assert hasys("config", "get", "nodes", "--context", tmp_path / "node.yaml").exit_code == 0
    refused = hasys("apply", "-f", "-", "--context", tmp_path / "node.yaml", text=WEB_MANIFEST)
    assert refused.exit_code == 1
    assert has_message(refused.stderr, "authorization.admin_required")


def test_certificate_of_another_cluster_is_refused_in_one_line(hasys: Run, context: Path, tmp_path: Path) -> None:
    other = tmp_path / "other"
    assert hasys("init", "--cluster", "other", "--node", "n1=127.0.0.1", "--save-to", other).exit_code == 0
    directory = other / "client"
    settings = {"cluster": "demo", "servers": _servers(context), "tls": {"ca": str(context.parent / "ca.crt")}}
    (directory / "client.yaml").write_text(json.dumps(settings))
    result = hasys("config", "get", "nodes", "--context", directory / "client.yaml")
    assert result.exit_code == 3
    assert has_message(result.stderr, "cli_connection.certificate_rejected")
    assert result.stderr.count("\n") == 1


def test_operation_that_stays_pending_exits_with_4(hasys: Run, context: Path) -> None:
    hasys("apply", "-f", "-", text=WEB_MANIFEST)
    result = hasys("maintenance", "on", "--failover-only", "web", "--timeout", "100ms", "--reason", "patch day")
    assert result.exit_code == 4
    assert has_message(
        result.stderr, "operation_wait.still_pending", description="pause of web", state=re.compile("Pending.*")
    )
    assert "patch day" in hasys("events", "--history", "web").stdout


def _servers(context: Path) -> list[str]:
    import yaml

    servers = yaml.safe_load(context.read_text())["servers"]
    assert isinstance(servers, list)
    return servers


@proves("A21")
@pytest.mark.parametrize("leave", ["q", "SIGTERM"])
def test_top_takes_over_real_terminal_and_restores_it(leave: str, context: Path, tmp_path: Path) -> None:
    with Terminal(["top"], {"NO_COLOR": "1"}, tmp_path) as terminal:
        terminal.expect("\x1b[?1049h")
        terminal.expect("no quorum")
        terminal.expect("Quit")
        if leave == "q":
            terminal.press("q")
        else:
            terminal.process.terminate()
        terminal.expect("\x1b[?1049l")
        terminal.read_to_end()
        assert terminal.process.returncode == 0
        assert not _COLOR_ESCAPE.search(terminal.transcript)


def test_top_without_server_reports_error_and_leaves_terminal_untouched(hasys: Run, tmp_path: Path) -> None:
    node = f"n1=127.0.0.1:{free_port()}"
    assert hasys("init", "--cluster", "demo", "--node", node, "--save-to", tmp_path / "c").exit_code == 0
    with Terminal(["--context", str(tmp_path / "c" / "client" / "client.yaml"), "top"], {}, tmp_path) as terminal:
        output = terminal.read_to_end()
        assert terminal.process.returncode == 3
    assert output.startswith("hasys: ")
    assert "\x1b" not in output


def test_site_recover_does_not_fall_back_to_another_server(
    hasys: Run, context: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the store of the site that is to take over may respond to ``hasys cluster site recover``."""
    monkeypatch.setattr("os.geteuid", lambda: 0)
    unreachable_node = f"n1=127.0.0.1:{free_port()}"
    assert hasys("init", "--cluster", "off", "--node", unreachable_node, "--save-to", tmp_path / "off").exit_code == 0
    result = hasys("cluster", "site", "recover", "--yes", "--config", tmp_path / "off" / "n1" / "node.yaml")
    assert (result.exit_code, result.stderr) == (1, f"hasys: {english('site_recovery.store_unreachable', node='n1')}\n")


_COST_SCRIPT = """
import atexit, gc, sys
from hasys.__main__ import main

def count_collections():
    return sum(generation["collections"] for generation in gc.get_stats())

before = count_collections()
atexit.register(lambda: print(count_collections() - before, *sys.modules, file=sys.stderr))
main()
"""


def test_status_collects_no_garbage_and_loads_only_what_it_uses(hasys: Run, context: Path) -> None:
    hasys("apply", "-f", "-", text=WEB_MANIFEST)
    result = subprocess.run([sys.executable, "-c", _COST_SCRIPT, "status"], capture_output=True, text=True, check=True)
    collections, *modules = result.stderr.split()
    assert int(collections) <= 1  # One may fall into the imports that come before the setting.
    assert "hasys.cli.output.status_overview" in modules
    assert "hasys.api.schema.kinds" not in modules
