"""Test which files of a directory ``hasys apply`` reads, and that ``--prune`` spares what the others define."""

from pathlib import Path

import pytest

from tests.support.cli.fixtures import Run
from tests.support.cli.samples import WEB_MANIFEST, group_manifest, manifest_of
from tests.support.cli.simulated_cluster import SimulatedCluster
from tests.support.messages import has_message

SETTLE = manifest_of("Delay", "settle", "duration: 1s", "web")


@pytest.fixture
def directory(simulated: SimulatedCluster, tmp_path: Path) -> Path:
    """Return a directory whose manifest lacks the Delay that the cluster has."""
    simulated.apply(WEB_MANIFEST, SETTLE)
    write(tmp_path / "manifests/web.yaml", WEB_MANIFEST)
    return tmp_path / "manifests"


def write(file: Path, text: str, encoding: str = "utf-8") -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text, encoding)


def list_delays(cluster: SimulatedCluster) -> list[str]:
    cluster.sleep(1)
    return cluster.names("Delay")


@pytest.mark.parametrize(
    ("name", "encoding"), [("a/b/settle.yaml", "utf-8"), ("a/SETTLE.YML", "utf-16"), ("settle.yaml.txt", "utf-8")]
)
@pytest.mark.parametrize("options", [[], ["--dry-run"], ["-o", "json"]])
def test_prune_refuses_to_delete_what_an_unread_file_defines(
    hasys: Run, simulated: SimulatedCluster, directory: Path, name: str, encoding: str, options: list[str]
) -> None:
    write(directory / name, SETTLE, encoding)
    write(directory / "mail.yaml", group_manifest("mail"))
    result = hasys("apply", "-f", directory, "--prune", *options)
    assert (result.exit_code, result.stdout) == (1, "")
    assert has_message(result.stderr, "cli_apply.defined_in_unread", path=str(directory / name), ref="Delay/settle")
    assert (list_delays(simulated), simulated.names("Group")) == (["settle"], ["web"])


def test_prune_refuses_if_a_manifest_cannot_be_examined(
    hasys: Run, simulated: SimulatedCluster, directory: Path
) -> None:
    write(directory / "more/settle.yaml", SETTLE + "a: [")
    assert has_message(hasys("apply", directory, "--prune").stderr, "cli_apply.prune_unread", names="Delay/settle")
    assert list_delays(simulated) == ["settle"]


@pytest.mark.parametrize("name", ["settle.yaml", "share"])
def test_prune_refuses_with_a_broken_link(hasys: Run, simulated: SimulatedCluster, directory: Path, name: str) -> None:
    (directory / name).symlink_to("../not-mounted")
    result = hasys("apply", directory, "--prune")
    assert (result.exit_code, str(directory / name) in result.stderr) == (1, True)
    assert list_delays(simulated) == ["settle"]


def test_prune_is_not_hindered_by_unused_files(hasys: Run, simulated: SimulatedCluster, directory: Path) -> None:
    write(directory / "old/all.yaml", WEB_MANIFEST + group_manifest("retired"))
    write(directory / "README.md", f"Example: [\n{SETTLE}")
    write(directory / "ci/other.yaml", "a: [")
    for name in (".git/settle.yaml", "web.yaml~", "settle.yaml.disabled", "../beside.yaml"):
        write(directory / name, SETTLE)
    (directory / ".#web.yaml").symlink_to("kim@host.1")
    (directory / "old/up").symlink_to("../..")
    result = hasys("apply", directory, "--prune")
    assert result.exit_code == 0, result.output
    assert (list_delays(simulated), simulated.names("Group")) == ([], ["web"])


def test_recursive_reads_each_file_once(hasys: Run, simulated: SimulatedCluster, directory: Path) -> None:
    write(directory / "../shared/SETTLE.YAML", SETTLE)
    write(directory / ".git/other.yaml", "a: [")
    (directory / "more").mkdir()
    for name, target in (("a", "../../shared"), ("b", "../../shared"), ("loop", ".."), ("web.yaml", "../web.yaml")):
        (directory / "more" / name).symlink_to(target)
    result = hasys("apply", directory, "--prune", "--recursive")
    assert result.exit_code == 0, result.output
    assert result.stdout.count("Delay/settle unchanged") == 1
    assert "Delay/settle" in hasys("config", "delete", "-R", "-f", directory / "more", "--dry-run").stdout
    assert list_delays(simulated) == ["settle"]
