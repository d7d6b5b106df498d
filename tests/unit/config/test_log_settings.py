"""Tests for the ``log`` section of node.yaml, which sets the format and size limits of the process logs."""

import re
from pathlib import Path

import pytest

from hasys.config import LogConfig
from hasys.config.node_yaml_parser import load
from hasys.model.errors import ConfigRefused
from tests.support.messages import english

BASE_CONFIG = "cluster: c\nclusterId: c1\nnode: n1\nmembers:\n- {name: n1, addresses: [127.0.0.1]}\n"


def load_log_config(directory: Path, yaml_text: str) -> LogConfig:
    for secret in ("node.key", "node.secret"):
        (directory / secret).touch(mode=0o600)
    (directory / "node.yaml").write_text(f"{BASE_CONFIG}{yaml_text}\n")
    return load(directory).log


@pytest.mark.parametrize(
    ("yaml_text", "expected"),
    [
        ("", LogConfig("text", 1 << 20, 1)),
        ("log: {format: json}", LogConfig("json", 1 << 20, 1)),
        ("log: {format: json, size: 10MiB, keep: 5}", LogConfig("json", 10 << 20, 5)),
        ("log: {size: 64KiB}", LogConfig("text", 64 << 10, 1)),
    ],
)
def test_valid_log_settings_are_parsed(tmp_path: Path, yaml_text: str, expected: LogConfig) -> None:
    assert load_log_config(tmp_path, yaml_text) == expected


@pytest.mark.parametrize(
    ("yaml_text", "message"),
    [
        ("log: json", "log: " + english("node_config.section_not_a_mapping", names="format, size, keep")),
        (
            "log: {colour: red}",
            "log.colour: " + english("telemetry_config.unknown_field", names="format, size, keep"),
        ),
        (
            "log: {format: xml}",
            "log.format: "
            + english("node_config.invalid_choice", value="'xml'", advice=english("node_config.use_text_or_json")),
        ),
        ("log: {size: 10}", "log.size: " + english("node_config.expected_string", value=10)),
        ("log: {size: 10MB}", "log.size: " + english("node_config.invalid_log_size", size="'10MB'")),
        ("log: {size: 1KiB}", english("node_config.invalid_log_size", size="'1KiB'")),
        ("log: {size: 999999MiB}", english("node_config.invalid_log_size", size="'999999MiB'")),
        ("log: {keep: 0}", "log.keep: 0" + english("node_config.invalid_log_count")),
        ("log: {keep: yes}", "log.keep: True"),
    ],
)
def test_invalid_log_setting_is_refused_with_file_field_and_fix(tmp_path: Path, yaml_text: str, message: str) -> None:
    with pytest.raises(ConfigRefused, match=re.escape(message)) as refused:
        load_log_config(tmp_path, yaml_text)
    assert str(refused.value).startswith(str(tmp_path / "node.yaml"))
