"""Tests for reading node.yaml and client.yaml in the encodings that editors save them in."""

import re
from pathlib import Path

import pytest

from hasys.api.client.context import load_context
from hasys.config.node_yaml_parser import load
from hasys.model.errors import ConfigRefused
from tests.support.cli.fixtures import Run, cluster_dir, hasys  # noqa: F401  (fixtures)
from tests.support.messages import pattern


def reencode(path: Path, codec: str) -> None:
    path.write_bytes(("# 서버 설정\n" + path.read_text("utf-8")).replace("\n", "\r\n").encode(codec))


@pytest.mark.parametrize("codec", ["utf-8-sig", "utf-16", "cp949"])
def test_settings_saved_by_windows_editor_are_parsed_identically(cluster_dir: Path, codec: str) -> None:  # noqa: F811
    node, client = load(cluster_dir / "n1"), load_context(cluster_dir / "client")
    reencode(cluster_dir / "n1" / "node.yaml", codec)
    reencode(cluster_dir / "client" / "client.yaml", codec)
    assert load(cluster_dir / "n1") == node
    assert load_context(cluster_dir / "client") == client


def test_settings_in_unsupported_code_page_are_refused_with_fix(cluster_dir: Path) -> None:  # noqa: F811
    path = cluster_dir / "n1" / "node.yaml"
    path.write_bytes("# für\n".encode("cp1252") + path.read_bytes())
    with pytest.raises(ConfigRefused, match=pattern("encoding.unknown", path=re.compile(r"\S*node\.yaml"), line=1)):
        load(path)
