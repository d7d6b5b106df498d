"""Tests for interactive ``hasys init``, which validates each answer as it does the corresponding option."""

import re
from pathlib import Path

import pytest

from hasys.api.schema.manifest import load
from hasys.config import node_yaml_parser as node_config
from tests.support.arbiter.bucket_mock import BucketMock, serving, write_credentials
from tests.support.cli.fake_systemctl import FakeSystemctl
from tests.support.cli.fixtures import Run
from tests.support.cli.terminal import Terminal
from tests.support.messages import english, has_message, pattern


@pytest.fixture
def terminal(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hasys.cli.commands.init._is_interactive", lambda: True)


def _answers(*lines: object) -> str:
    return "".join(f"{line}\n" for line in lines)


@pytest.mark.usefixtures("terminal")
def test_two_node_cluster_prompts_for_witness_and_writes_loadable_config(hasys: Run, tmp_path: Path) -> None:
    out = tmp_path / "shop"
    text = _answers(
        "shop", "2", "n1", "10.0.0.1", "10.1.0.1", "n2", "10.0.0.2,10.1.0.2", "y", "w", "10.0.0.3", "none", "fast",
        "10.0.0.100/24", "web", out, "y",
    )  # fmt: skip
    result = hasys("init", text=text)
    assert result.exit_code == 0, result.output
    config = node_config.load(out / "n1")
    assert (config.cluster, config.profile) == ("shop", "fast")
    assert [(m.name, m.role, m.addresses) for m in config.members] == [
        ("n1", "Voter", ("10.0.0.1", "10.1.0.1")), ("n2", "Voter", ("10.0.0.2", "10.1.0.2")),
        ("w", "Witness", ("10.0.0.3",)),
    ]  # fmt: skip
    group, address = load([("web.yaml", (out / "web.yaml").read_text())]).objects
    assert [node.name for node in group.group.spec.nodes] == ["n1", "n2"]
    assert (address.virtual_ip.spec.address, address.virtual_ip.spec.interface.name) == ("10.0.0.100/24", "")
    assert has_message(result.stdout, "cli_init.then_apply", path=out / "web.yaml")


@pytest.mark.usefixtures("terminal")
def test_two_nodes_without_witness_get_safe_policy(hasys: Run, tmp_path: Path) -> None:
    out = tmp_path / "shop"
    text = _answers("shop", "2", "n1", "10.0.0.1", "", "n2", "10.0.0.2", "", "n", "safe", "default", "", out, "y")
    result = hasys("init", text=text)
    assert result.exit_code == 0, result.output
    assert node_config.load(out / "n2").policy == "safe"
    assert sorted(path.name for path in out.iterdir()) == ["ca", "client", "n1", "n2"]


@pytest.mark.usefixtures("terminal")
def test_arbiter_in_bucket_prompts_for_endpoint_and_credentials(hasys: Run, tmp_path: Path) -> None:
    out, keys = tmp_path / "shop", write_credentials(tmp_path / "keys")
    with serving(BucketMock()) as server:
        text = _answers(
            "shop", "2", "n1", "10.0.0.1", "", "n2", "10.0.0.2", "", "n", "arbiter", "nas:/x", "s3://locks", "host",
            server.endpoint, tmp_path / "absent", keys, "default", "", out, "y",
        )  # fmt: skip
        result = hasys("init", text=text)
    assert result.exit_code == 0, result.output
    assert has_message(result.output, "arbiter_location.remote_path")
    assert has_message(result.output, "arbiter_location.invalid_endpoint")
    assert str(node_config.load(out / "n2").arbiter) == f"s3://locks?endpoint={server.endpoint}&region=us-east-1"
    assert (out / "n2" / "arbiter.secret").exists()


@pytest.mark.usefixtures("terminal")
def test_invalid_answer_is_explained_and_prompted_again(hasys: Run, tmp_path: Path) -> None:
    out = tmp_path / "shop"
    (tmp_path / "used" / "ca").mkdir(parents=True)
    text = _answers(
        "Shop!", "shop", "2", "ca", "n1", "server.example", "10.0.0.1", "10.0.0.1", "10.1.0.1", "n1", "n2", "10.1.0.1",
        "10.0.0.2", "none", "n", "maybe", "safe", "slow", "default", "10.0.0.100", "10.0.0.1/24", "10.9.0.100/24",
        "eth 0", "eth0", "Web", "web", tmp_path / "used", out, "y",
    )  # fmt: skip
    result = hasys("init", text=text)
    assert result.exit_code == 0, result.output
    for message in (
        pattern("init.invalid_name", name="'Shop!'"),
        pattern("init.reserved_name", name="'ca'"),
        pattern("init.not_ip_address", host="'server.example'"),
        pattern("init_prompt.duplicate_address", name="n1"),
        pattern("init.duplicate_name", name="'n1'"),
        pattern("init.duplicate_endpoint", other="n1", member="n2", address="10.1.0.1:7411"),
        "'maybe' is not",
        "'slow' is not",
        pattern("init_prompt.address_in_use", host="10.0.0.1", node="n1"),
        pattern("init_prompt.outside_network", names="n1, n2", network="10.9.0.0/24"),
        r"spec\.interface",
        r"metadata\.name",
        pattern("init.directory_exists"),
    ):
        assert re.search(message, result.stdout), message
    assert node_config.load(out / "n1").me.addresses == ("10.0.0.1", "10.1.0.1")


@pytest.mark.usefixtures("terminal")
def test_values_given_as_options_are_not_prompted_for(hasys: Run, tmp_path: Path) -> None:
    options = ["--node", "n1=10.0.0.1", "--node", "n2=10.0.0.2", "--witness", "w=10.0.0.3", "--profile", "wan"]
    result = hasys("init", *options, "--save-to", tmp_path / "c", text=_answers("shop", "none", "y"))
    assert result.exit_code == 0, result.output
    config = node_config.load(tmp_path / "c" / "n1")
    assert (config.cluster, config.profile, len(config.members)) == ("shop", "wan", 3)


@pytest.mark.usefixtures("terminal")
def test_invalid_option_is_refused_before_any_prompt(hasys: Run) -> None:
    result = hasys("init", "--node", "n1=10.0.0.1", "--node", "n1=10.0.0.2", text="shop\n")
    assert (result.exit_code, result.stdout) == (1, "")
    assert has_message(result.stderr, "init.duplicate_name", name="'n1'")


@pytest.mark.usefixtures("terminal")
@pytest.mark.parametrize("end", [["n"], []])
def test_nothing_is_written_when_declined_or_input_ends(hasys: Run, tmp_path: Path, end: list[str]) -> None:
    out = tmp_path / "shop"
    result = hasys("init", text=_answers("shop", "1", "n1", "10.0.0.1", "", "default", "", out, *end))
    assert result.exit_code == 1
    assert has_message(result.stdout, "init_prompt.summary", cluster="shop")
    assert not out.exists()


@pytest.mark.usefixtures("terminal")
@pytest.mark.parametrize("answer", ["y", "n"])
def test_init_offers_to_start_service_on_member_with_systemd(
    hasys: Run, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, answer: str
) -> None:
    systemctl = FakeSystemctl(tmp_path, monkeypatch)
    monkeypatch.setattr("hasys.node.installation.systemd_unit_installer.UNIT_DIR", tmp_path)
    result = hasys(
        "init", "--node", "n1=127.0.0.1", text=_answers("shop", "default", "none", tmp_path / "c", "y", answer)
    )
    assert result.exit_code == 0, result.output
    assert has_message(result.stdout, "cli_init.this_machine", node="n1", question=english("cli_init.ask_install"))
    assert (has_message(result.stdout, "install.node_started", unit="hasys-shop-n1.service")) == (answer == "y")
    assert systemctl.calls[1:2] == (["enable --now hasys-shop-n1.service"] if answer == "y" else [])


def test_init_does_not_prompt_without_terminal(hasys: Run) -> None:
    result = hasys("init", text="shop\n")
    assert result.exit_code == 2
    assert has_message(result.stderr, "cli_init.options_required")


@pytest.mark.slow
def test_init_prompts_step_by_step_on_real_terminal(tmp_path: Path) -> None:
    dialogue = [
        (english("init_prompt.cluster_name") + " [demo]: ", "shop"),
        (english("init_prompt.server_count") + " [2]: ", ""),
        (english("init_prompt.server_name") + " [n1]: ", ""),
        (english("init_prompt.address", name="n1") + ": ", "240.0.0.1"),
        (english("init_prompt.second_address", name="n1") + " [none]: ", ""),
        (english("init_prompt.server_name") + " [n2]: ", ""),
        (english("init_prompt.address", name="n2") + ": ", "240.0.0.1"),
        (english("init.duplicate_endpoint", other="n1", member="n2", address="240.0.0.1:7411").partition(";")[0], None),
        (english("init_prompt.address", name="n2") + ": ", "240.0.0.2"),
        (english("init_prompt.second_address", name="n2") + " [none]: ", ""),
        (english("init_prompt.has_witness") + " [Y/n]: ", ""),
        (english("init_prompt.witness_name") + " [w]: ", ""),
        (english("init_prompt.address", name="w"), "240.0.0.3"),
        (english("init_prompt.second_address", name="w") + " [none]: ", ""),
        ("(default, fast, fastest, wan) [default]: ", ""),
        ("[none]: ", "240.0.0.100/24"),
        (english("init_prompt.group_name") + " [service]: ", ""),
        (english("init_prompt.output_directory") + " [/etc/hasys/shop]: ", "shop"),
        ("group    service", None),
        (english("init_prompt.confirm_write") + " [Y/n]: ", None),
    ]
    with Terminal(["init"], {}, tmp_path) as terminal:
        for question, answer in dialogue:
            terminal.expect(question)
            if answer is not None:
                terminal.press(f"{answer}\r")
        assert list(tmp_path.iterdir()) == []
        terminal.press("y\r")
        output = terminal.read_to_end()
        assert terminal.process.returncode == 0, output
    assert has_message(output, "cli_init.then_apply", path="shop/service.yaml")
    assert node_config.load(tmp_path / "shop" / "n2").me.addresses == ("240.0.0.2",)
