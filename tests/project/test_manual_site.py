"""Tests for the build of the manual's site. They use its real configuration with a few small pages."""

import gzip
import html
import re
from pathlib import Path

import pytest
from mkdocs.commands.build import build
from mkdocs.config import load_config
from mkdocs.exceptions import Abort

from tools.manual.__main__ import CONFIG, pack
from tools.manual.hooks import format_console


def build_site(root: Path, files: dict[str, str], nav: tuple[str, ...] = ("README.md",)) -> Path:
    """Write the files of a repository below ``root``, build its site, and return the site's directory."""
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text, "utf-8")
    build(load_config(str(CONFIG), docs_dir=str(root / "docs"), site_dir=str(root / "site"), nav=list(nav)))
    return root / "site"


@pytest.mark.parametrize(
    ("files", "warning"),
    [
        ({"docs/README.md": "[a](missing.md)"}, "missing.md"),
        ({"docs/README.md": "[a](../hasys/missing.py)"}, "missing.py"),
        ({"docs/README.md": "![a](images/missing.png)"}, "missing.png"),
        ({"docs/README.md": "# Title\n\n[a](#missing)"}, "#missing"),
        ({"docs/README.md": "# Title", "docs/unlisted.md": "# Unlisted"}, "unlisted.md"),
    ],
)
def test_broken_link_or_unlisted_page_fails_the_build(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, files: dict[str, str], warning: str
) -> None:
    with pytest.raises(Abort):
        build_site(tmp_path, files)
    assert warning in caplog.text


def test_links_that_leave_docs_lead_to_a_page_or_become_text(tmp_path: Path) -> None:
    files = {
        "docs/README.md": "# Manual\n\n[a](../CHANGELOG.md#020) [b](../examples/web.yaml) [c](../hasys/main.py)",
        "CHANGELOG.md": "# Changes\n\n## 0.2.0\n\n[d](docs/README.md#manual)",
        "examples/web.yaml": "kind: Group\n",
        "hasys/main.py": "",
    }
    site = build_site(tmp_path, files, ("README.md", "project/CHANGELOG.md"))
    index = (site / "index.html").read_text("utf-8")
    assert '<a href="project/CHANGELOG.html#020">a</a>' in index
    assert '<a href="examples/web.html">b</a>' in index
    assert '<span class="repository-file" title="hasys/main.py">c</span>' in index
    assert '<a href="../index.html#manual">d</a>' in (site / "project/CHANGELOG.html").read_text("utf-8")
    assert "Group" in (site / "examples/web.html").read_text("utf-8")


def test_headings_have_the_anchors_of_the_forge(tmp_path: Path) -> None:
    page = "# Title\n\n## 그룹 절체, 중지\n\n## Run `hasys init --force`\n\n## RPO & RTO\n\n## Undo\n\n## Undo\n"
    site = build_site(tmp_path, {"docs/README.md": page, "docs/other.md": page}, ("README.md", "other.md"))
    for name in ("index.html", "other.html"):
        anchors = re.findall(r'<h2 id="([^"]+)"', (site / name).read_text("utf-8"))
        assert anchors == ["그룹-절체-중지", "run-hasys-init---force", "rpo--rto", "undo", "undo-1"]


def test_copy_buttons_omit_prompts_and_output_and_separate_the_machines() -> None:
    block = 'n1# hasys init \\\n  --cluster shop\n<done>\nn1# echo "a" > b\nn2# hasys join\njoined'
    markup = format_console(block)
    copied = [html.unescape(text) for text in re.findall(r'data-copy="([^"]*)"', markup)]
    assert copied == ['hasys init \\\n  --cluster shop\necho "a" > b', "hasys join"]
    assert html.unescape(re.sub(r"<[^>]+>", "", markup)) == f"{block}\n"


def test_packing_compresses_text_and_removes_pages_of_the_previous_build(tmp_path: Path) -> None:
    site, destination = tmp_path / "site", tmp_path / "help"
    for path in (site / "index.html", site / "shot.png", site / "404.html", destination / "old.html.gz"):
        path.parent.mkdir(exist_ok=True)
        path.write_text("content")
    pack(site, destination)
    assert sorted(path.name for path in destination.iterdir()) == ["index.html.gz", "shot.png"]
    assert gzip.decompress((destination / "index.html.gz").read_bytes()) == b"content"
