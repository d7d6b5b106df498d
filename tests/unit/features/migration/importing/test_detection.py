"""Tests for how ``hasys config import`` reads its input and chooses the importer."""

import os
import zipfile
from pathlib import Path

import pytest

from hasys.cli import exit_codes
from hasys.features.migration.importing import detection, sources
from tests.proofs import proves
from tests.support.cli import import_samples as samples
from tests.support.cli.fixtures import Run
from tests.support.messages import has_message

NODES = ("--node", "n1", "--node", "n2")
TEXTS = {
    "keepalived": samples.KEEPALIVED,
    "patroni": samples.PATRONI,
    "safekit": samples.USERCONFIG,
    "hasys-v5": samples.HA_SYS_INSTALLATION["hasys_variable_opt.sh"],
}
DIRECTORIES = {
    "keepalived": {"keepalived.conf": "include conf.d/*\n", "conf.d/a": samples.KEEPALIVED},
    "patroni": {"patroni.yml": samples.PATRONI},
    "safekit": samples.SAFEKIT_MODULE,
    "hasys-v5": samples.HA_SYS_INSTALLATION,
}


@proves("K5")
@pytest.mark.parametrize("product", TEXTS)
def test_file_is_detected_and_imports_into_a_valid_manifest(hasys: Run, product: str) -> None:
    detected = hasys("config", "import", *NODES, "-", text=TEXTS[product])
    assert detected.exit_code == 0, detected.output
    assert detected.stdout == hasys("config", "import", product, "-", *NODES, text=TEXTS[product]).stdout
    assert hasys("apply", "-", "--dry-run", text=detected.stdout).exit_code == 0


@proves("K5")
@pytest.mark.parametrize("product", DIRECTORIES)
def test_directory_is_detected_and_imports_into_a_valid_manifest(hasys: Run, tmp_path: Path, product: str) -> None:
    directory = samples.write_files(tmp_path / "shop", DIRECTORIES[product])
    detected = hasys("config", "import", directory, *NODES)
    assert detected.stdout == hasys("config", "import", product, directory, *NODES).stdout
    assert detected.stdout.count("kind:") > 1
    assert hasys("apply", "-", "--dry-run", text=detected.stdout).exit_code == 0


@pytest.mark.parametrize("text", ['<cib epoch="1">', "node n1\nprimitive ip IPaddr2 params ip=192.0.2.1"])
def test_pacemaker_is_detected(text: str) -> None:
    assert detection.detect_text(text) == ["pacemaker"]


@pytest.mark.parametrize("product", TEXTS)
def test_wrong_command_names_the_right_one(hasys: Run, product: str) -> None:
    for other in TEXTS.keys() - {product}:
        result = hasys("config", "import", other, "-", *NODES, text=TEXTS[product])
        assert result.exit_code == exit_codes.REFUSED
        assert has_message(result.stderr, "cli_import.other_product", product=product)


def test_unknown_input_lists_the_commands(hasys: Run, tmp_path: Path) -> None:
    assert has_message(hasys("config", "import", "-", *NODES, text="hello").stderr, "cli_import.undetected")
    assert has_message(hasys("config", "import", "-", *NODES, text="\n").stderr, "cli_import.empty")
    assert "No such file" in hasys("config", "import", tmp_path / "missing.conf", *NODES).stderr
    assert hasys("config", "import", "patrony", "x", *NODES).exit_code == exit_codes.USAGE


def test_archive_and_userconfig_of_a_module_bring_its_scripts(hasys: Run, tmp_path: Path) -> None:
    with zipfile.ZipFile(tmp_path / "shop.safe", "w") as archive:
        for name, text in samples.SAFEKIT_MODULE.items():
            archive.writestr(name, text)
    assert (
        "/opt/safekit/modules/shop/bin/start_prim" in hasys("config", "import", tmp_path / "shop.safe", *NODES).stdout
    )
    directory = samples.write_files(tmp_path / "shop", samples.SAFEKIT_MODULE)
    assert f"{directory}/bin/start_prim" in hasys("config", "import", directory / "conf/userconfig.xml", *NODES).stdout
    (tmp_path / "cut.safe").write_bytes((tmp_path / "shop.safe").read_bytes()[:100])
    assert has_message(hasys("config", "import", tmp_path / "cut.safe", *NODES).stderr, "importer.bad_archive")


def test_dynamic_configuration_can_come_from_a_pipe(hasys: Run, tmp_path: Path) -> None:
    file = samples.write_files(tmp_path, {"patroni.yml": samples.PATRONI}) / "patroni.yml"
    result = hasys("config", "import", file, *NODES, "--dynamic", "-", "--leader", "n2", text="ttl: 30\n")
    assert "Asynchronous" in result.stdout
    assert "s3cr3t" not in result.output
    assert hasys("config", "import", file, *NODES, "--leader", "n3").exit_code == exit_codes.USAGE


def test_pipes_binaries_and_links_to_directories_are_listed_without_being_read(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    (tmp_path / "loop").symlink_to(tmp_path)
    (tmp_path / "program").write_bytes(b"\x7fELF\0\xff\x01")
    (tmp_path / "script").write_bytes(b"# caf\xe9\r\ntrue\r\n")
    expected = {"loop": None, "pipe": None, "program": None, "script": "# caf\ufffd\ntrue\n"}
    assert sources.read_directory(tmp_path) == expected


def test_import_on_a_patroni_member_examines_its_server(hasys: Run, tmp_path: Path) -> None:
    arguments = (
        "config",
        "import",
        "patroni",
        "-",
        *NODES,
        "--data-dir",
        samples.write_files(tmp_path, {"PG_VERSION": "10"}),
    )
    assert hasys(*arguments, text=samples.PATRONI).exit_code == 0
    (tmp_path / "patroni.dynamic.json").write_text("{}")
    result = hasys(*arguments, text=samples.PATRONI)
    assert result.exit_code == exit_codes.REFUSED
    assert has_message(result.stderr, "postgresql.version_too_old")
