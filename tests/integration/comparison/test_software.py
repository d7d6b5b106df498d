"""Test the comparison of programs that no package provides."""

import os
from pathlib import Path

import pytest

from hasys.comparison.collector import GroupRequest
from hasys.comparison.coverage import GroupState
from hasys.comparison.examination import References
from hasys.comparison.local_servers import find_endpoints
from hasys.comparison.requirements import Requirements
from hasys.comparison.software import digests, listing
from hasys.comparison.software.digests import SoftwareDigests
from tests.integration.comparison.machines import SERVICE, Node, compare, run_process
from tests.integration.comparison.software import NPM, SITE, VENV, create_pair, install
from tests.support.surveyed_files import write


@pytest.mark.parametrize(
    ("unit", "file", "key"),
    [
        ("ExecStart=/usr/bin/env board", f"{NPM}/board/node_modules/a/view.html", f"{NPM}/board"),
        ("ExecStart=/usr/local/bin/board", f"{NPM}/board-ldap/index.js", f"{NPM}/board-ldap"),
        ("ExecStart=/usr/local/bin/start", f"{NPM}/@ui/kit/index.js", f"{NPM}/@ui/kit"),
        ("ExecStart=/bin/sh -c 'exec board'", f"{NPM}/board/new.js", f"{NPM}/board"),
        (f"ExecStart=node {NPM}/board/cli.js", f"{NPM}/board/new.js", f"{NPM}/board"),
        (f"Environment=NODE_PATH={NPM}\nExecStart=node", f"{NPM}/other/index.js", f"{NPM}/other"),
        ("WorkingDirectory=/data/web\nExecStart=node .", "/data/web/src/server.js", "/data/web"),
        ("ExecStart=/usr/local/bin/meter", f"{SITE}/meter/core.py", f"{SITE}/meter.dist-info"),
        ("ExecStart=/usr/bin/python3 -m meter.core", f"{SITE}/serial.py", f"{SITE}/py_serial.dist-info"),
        ("ExecStart=/usr/bin/python3 -m loose", f"{SITE}/loose.py", f"{SITE}/loose.py"),
        ("ExecStart=/opt/gw/venv/bin/python -m gw", f"{VENV}/gw.py", "/opt/gw/venv"),
        ("Environment=PATH=/opt/gw/venv/bin\nExecStart=/usr/bin/env python -m gw", f"{VENV}/gw.py", "/opt/gw/venv"),
        ("ExecStart=/opt/gw/venv/bin/python -m local", "/home/kim/local/src/local.py", "/home/kim/local/src"),
        ("ExecStart=java -jar /opt/erp/erp.jar", "/opt/erp/lib/driver.jar", "/opt/erp/lib"),
        ("WorkingDirectory=/opt/erp\nExecStart=java -jar erp.jar", "/opt/erp/lib/driver.jar", "/opt/erp/lib"),
        ("ExecStart=java -cp /opt/erp/lib/* Main", "/opt/erp/lib/native/a.so", "/opt/erp/lib"),
        ("ExecStart=/data/tool/bin/tool", "/data/tool/lib/libtool.so.1", "/data/tool/lib"),
        ("ExecStart=/opt/acme/mes/bin/mes", "/opt/acme/mes/lib/a.jar", "/opt/acme/mes/lib"),
        ("ExecStart=/opt/acme/mes/bin/mes", "/opt/acme/mes/webapps/ROOT/index.jsp", "/opt/acme/mes/webapps"),
    ],
)
def test_change_is_breaking_however_the_unit_reaches_the_program(
    tmp_path: Path, unit: str, file: str, key: str
) -> None:
    n1, n2 = create_pair(tmp_path, unit)
    assert compare(n1, n2) == {}
    n1.write(file, "2")
    ((found, message),) = compare(n1, n2).items()
    assert found in (f"software:{key}", f"file:{file}")
    assert not message.startswith("notable")


@pytest.mark.parametrize(
    ("unit", "file"),
    [
        ("ExecStart=board", f"{NPM}/other/index.js"),
        ("ExecStart=board", f"{NPM}/board/node_modules/.cache/a.js"),
        ("ExecStart=board", f"{NPM}/board/debug.log"),
        ("ExecStart=meter", f"{SITE}/meter/__pycache__/core.pyc"),
        ("ExecStart=python3 -m http.server", f"{SITE}/meter/core.py"),
        ("ExecStart=/opt/gw/venv/bin/python -m gw", f"{SITE}/meter/core.py"),
        ("ExecStart=java -jar /opt/erp/erp.jar", "/opt/erp/lib/state.db"),
        ("ExecStart=java -jar /opt/erp/erp.jar", "/opt/erp/data/upload.js"),
        ("ExecStart=/opt/acme/mes/bin/mes", "/opt/acme/other/lib/a.class"),
    ],
)
def test_data_and_other_software_make_no_difference(tmp_path: Path, unit: str, file: str) -> None:
    n1, n2 = create_pair(tmp_path, unit)
    n1.write(file, "2")
    assert compare(n1, n2) == {}


@pytest.mark.parametrize(
    ("name", "is_code"),
    [
        ("vendor/psr/log/src/Logger.php", True),
        ("src/cache/store.js", True),
        ("WEB-INF/classes/com/acme/data/Order.class", True),
        ("shop/data/__init__.py", True),
        ("data/a.js", False),
        ("var/cache/prod/Container.php", False),
        ("bootstrap/cache/services.php", False),
        ("storage/framework/views/a.php", False),
        ("wp-content/cache/a.php", False),
        ("src/var/cache/prod/Container.php", False),
        ("src/bootstrap/cache/services.php", False),
        ("src/public/uploads/a.js", False),
    ],
)
def test_nested_directory_with_a_name_for_data_counts_only_among_sources(
    tmp_path: Path, name: str, is_code: bool
) -> None:
    n1, n2 = create_pair(tmp_path / "src", "WorkingDirectory=/data/web\nExecStart=node .")
    n1.write(f"/data/web/{name}", "2")
    n2.write(f"/data/web/{name}", "1")
    assert compare(n1, n2) == ({"software:/data/web": "the content differs"} if is_code else {})


@pytest.mark.parametrize(
    ("command", "importer", "is_needed"),
    [
        ("python3 /srv/plc/main.py", "/srv/plc/driver.py", True),
        ("/srv/plc/main.py", "/srv/plc/drivers/modbus.py", True),
        ("python3 -m main", "/srv/plc/driver.py", True),
        ("env PYTHONPATH=/srv/shared python3 /srv/plc/main.py", "/srv/shared/driver.py", True),
        ("python3 /srv/plc/main.py", "/srv/other/driver.py", False),
        ("meter", "/usr/local/bin/other.py", False),
    ],
)
def test_distribution_that_another_module_of_the_program_imports_is_needed(
    tmp_path: Path, command: str, importer: str, is_needed: bool
) -> None:
    n1, n2 = nodes = create_pair(tmp_path, f"WorkingDirectory=/srv/plc\nExecStart={command}")
    for node in nodes:
        install(node, {"/srv/plc/main.py": "#!/usr/bin/python3\nimport driver"})
        install(node, {importer: "# Unlike glances\ndef read():\n    from pymodbus.client import glances"})
    for name in ("pymodbus", "glances"):
        install(n1, {f"{SITE}/{name}/a.py": "1", f"{SITE}/{name}-3.dist-info/RECORD": f"{name}/a.py,,"})
    assert compare(n1, n2) == {
        f"software:{SITE}/pymodbus.dist-info": "missing on n2" if is_needed else "notable: missing on n2",
        f"software:{SITE}/glances.dist-info": "notable: missing on n2",
    }


@pytest.mark.parametrize(
    ("name", "text"),
    [("a.php", "<?php\n#[Route('/v{}')]\nf();"), ("a.js", "f()\n;[{}].map(f)"), ("a.py", "f()\nnode_id = 'i={}'")],
)
def test_code_that_resembles_a_comment_or_a_setting_counts(tmp_path: Path, name: str, text: str) -> None:
    n1, n2 = create_pair(tmp_path, "WorkingDirectory=/data/web\nExecStart=node .")
    n1.write(f"/data/web/src/{name}", text.format(2))
    n2.write(f"/data/web/src/{name}", text.format(1))
    assert compare(n1, n2) == {"software:/data/web": "the content differs"}


def test_differences_name_versions_and_leftovers(tmp_path: Path) -> None:
    n1, n2 = create_pair(tmp_path, "ExecStartPre=board\nExecStart=meter")
    n1.write(f"{NPM}/board/package.json", '{"version": "2.0.0"}')
    (n1.root / f"{SITE[1:]}/Meter-1.0.dist-info").rename(n1.root / f"{SITE[1:]}/meter-2.0.dist-info")
    install(n1, {f"{SITE}/meter-2.0.dist-info/RECORD": "meter/core.py,,\nmeter-2.0.dist-info/METADATA,,"})
    install(n1, {f"{SITE}/meter-2.0.dist-info/METADATA": "2"})
    install(n2, {f"{NPM}/board-ldap/old.js": "", f"{SITE}/tool.py": "", f"{SITE}/tool-1.dist-info/RECORD": "tool.py,,"})
    assert compare(n1, n2) == {
        f"software:{NPM}/board": "version 1.0.0 on n2, 2.0.0 on n1",
        f"software:{NPM}/board-ldap": "other program files: 2 on n2, 1 on n1",
        f"software:{SITE}/meter.dist-info": "version 1.0 on n2, 2.0 on n1",
        f"software:{SITE}/tool.dist-info": "notable: exists only on n2",
    }


def test_link_to_another_release_differs_although_both_nodes_have_both(tmp_path: Path) -> None:
    n1, n2 = create_pair(tmp_path, "ExecStart=/opt/shop/bin/run")
    install(n1, {"/opt/shop": "-> shop-2"})
    assert compare(n1, n2) == {"file:/opt/shop/lib/a.jar": "the content differs"}


@pytest.mark.parametrize(
    ("unit", "file"),
    [
        ("ExecStart=/opt/acme/mes/bin/mes", "/opt/acme/mes/bin/setenv.sh"),
        ("WorkingDirectory=/data/web\nExecStart=node .", "/data/web/src/settings.js"),
    ],
)
def test_script_may_name_its_own_node_or_the_same_node_everywhere(tmp_path: Path, unit: str, file: str) -> None:
    nodes = create_pair(tmp_path, unit)
    for node in nodes:
        node.write(file, f"route={node.name}")
        node.write(f"{os.path.dirname(file)}/peers.js", "first=n1")
    assert compare(*nodes) == {}


def test_adapted_script_and_equal_script_with_a_node_name_may_share_a_bucket(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(digests, "BUCKETS", 1)
    n1, n2 = nodes = create_pair(tmp_path, "WorkingDirectory=/data/web\nExecStart=node .")
    for node in nodes:
        install(node, {"/data/web/src/settings.js": f"route={node.name}", "/data/web/src/sum.js": "let n1=1"})
    assert compare(n1, n2) == {}
    n2.write("/data/web/src/sum.js", "let n1=22")
    assert compare(n1, n2) == {"software:/data/web": "the content differs"}


def test_file_with_its_own_key_is_reported_only_there_so_that_an_acceptance_holds(tmp_path: Path) -> None:
    n1, n2 = create_pair(tmp_path, "ExecStart=/opt/acme/mes/bin/mes")
    n1.write("/opt/acme/mes/bin/setenv.sh", "heap=8g")
    n2.write("/opt/acme/mes/bin/setenv.sh", "heap=4g")
    assert list(compare(n1, n2)) == ["file:/opt/acme/mes/bin/setenv.sh"]


def test_additional_script_that_a_repair_keeps_is_notable_and_hides_no_change(tmp_path: Path) -> None:
    n1, n2 = create_pair(tmp_path, "WorkingDirectory=/data/web\nExecStart=node .")
    n2.write("/data/web/backup.sh", "1")
    assert compare(n1, n2) == {"software:/data/web": "notable: other program files: 3 on n2, 2 on n1"}
    assert compare(n2, n1) == {"software:/data/web": "other program files: 2 on n1, 3 on n2"}
    n1.write("/data/web/src/server.js", "2")
    assert compare(n1, n2) == {"software:/data/web": "other program files: 3 on n2, 2 on n1"}


@pytest.mark.parametrize(
    ("unit", "files"),
    [
        ("ExecStart=/data/tool/bin/tool", {"/data/tool/backup/2026/a.jar": "1"}),
        ("ExecStart=meter", {f"{SITE}/glances.py": "1", f"{SITE}/glances-1.dist-info/RECORD": "glances.py,,"}),
    ],
)
def test_neighbor_that_only_the_active_has_is_notable(tmp_path: Path, unit: str, files: dict[str, str]) -> None:
    n1, n2 = create_pair(tmp_path, unit)
    install(n1, files)
    assert list(compare(n1, n2).values()) == ["notable: missing on n2"]


def test_distribution_whose_extension_is_loaded_is_needed(tmp_path: Path) -> None:
    n1, n2 = nodes = create_pair(tmp_path, "")
    for node in nodes:
        files = {f"{SITE}/fast/a.py": node.name, f"{SITE}/fast/a.so": "1"}
        install(node, files | {f"{SITE}/fast-1.dist-info/RECORD": "fast/a.py,,\nfast/a.so,,"})
    differences = compare(n1, n2, run_process(n1, f"{SITE}/fast/a.so"))
    assert differences[f"software:{SITE}/fast.dist-info"] == "the content differs"


def test_equal_releases_may_have_different_names(tmp_path: Path) -> None:
    n1, n2 = create_pair(tmp_path, "ExecStart=/opt/shop/bin/run")
    (n2.root / "opt/shop-1").rename(n2.root / "opt/shop-20260102")
    install(n2, {"/opt/shop": "-> shop-20260102"})
    assert compare(n1, n2) == {}


def test_implied_port_does_not_tie_a_protected_group_to_another_service() -> None:
    lines = References.of(["ServerName http://localhost"]).endpoint_lines
    assert 80 not in [endpoint for line in lines for endpoint in find_endpoints(line)]


def test_running_process_shows_where_a_wrapper_has_led(tmp_path: Path) -> None:
    n1, n2 = create_pair(tmp_path, "")
    requirements = run_process(n1)
    n1.write("/proc/7/cmdline", "java\0-jar\0erp.jar\0")
    (n1.root / "proc/7/cwd").symlink_to("/opt/erp")
    n1.write("/opt/erp/lib/driver.jar", "2")
    assert "file:/opt/erp/lib/driver.jar" in compare(n1, n2, requirements)


@pytest.mark.parametrize(
    ("installation", "selector"),
    [
        ("/home/kim/.nvm/versions/node/v20", "/home/kim/.nvm/alias/default"),
        ("/home/kim/.nvm/versions/node/v20", "/data/web/.nvmrc"),
        ("/root/.pyenv/versions/3.12", "/root/.pyenv/version"),
        ("/opt/rbenv/versions/3.3", "/data/web/.ruby-version"),
        ("/home/kim/.asdf/installs/nodejs/20", "/home/kim/.tool-versions"),
    ],
)
def test_switch_between_interpreters_that_both_nodes_have(tmp_path: Path, installation: str, selector: str) -> None:
    n1, n2 = nodes = create_pair(tmp_path, "")
    for node in nodes:
        install(node, {f"{installation}/bin/run": "1", selector: "old\n"})
    requirements = run_process(n1)
    (n1.root / "proc/7/exe").unlink()
    (n1.root / "proc/7/exe").symlink_to(f"{installation}/bin/run")
    (n1.root / "proc/7/cwd").symlink_to("/data/web")
    assert compare(n1, n2, requirements) == {}
    n1.write(selector, "new\n")
    ((key, message),) = compare(n1, n2, requirements).items()
    assert key == f"file:{selector}"
    assert not message.startswith("notable")


def test_additional_jar_is_breaking_although_every_other_has_its_own_key(tmp_path: Path) -> None:
    n1, n2 = create_pair(tmp_path, "")
    requirements = run_process(n1)
    n1.write("/proc/7/cmdline", "java\0-jar\0erp.jar\0")
    (n1.root / "proc/7/cwd").symlink_to("/opt/erp")
    assert compare(n1, n2, requirements) == {}
    n2.write("/opt/erp/lib/driver-old.jar", "0")
    assert compare(n1, n2, requirements) == {"software:/opt/erp/lib": "other program files: 1 on n2, 0 on n1"}


def test_replicated_and_local_paths_are_left_out(tmp_path: Path) -> None:
    requirements = SERVICE + Requirements(managed_paths=("/data/web/files",))
    facts = []
    for node in create_pair(tmp_path, "WorkingDirectory=/data/web\nExecStart=node ."):
        install(node, {"/data/web/files/a.js": node.name, "/data/web/built/a.js": node.name})
        request = GroupRequest(requirements, state=GroupState("1", node.name, local_paths=("/data/web/built",)))
        facts.append(node.collector.collect({"g": request}, b"k")["g"].facts["software:/data/web"])
    assert facts[0] == facts[1]
    assert facts[0].attributes["count"] == "2"


def test_file_named_after_the_source_package_is_compared(tmp_path: Path) -> None:
    node = Node(tmp_path, "n1", "192.0.2.11")
    node.write("/var/lib/dpkg/status", "Package: app\nStatus: install ok installed\nSource: suite\nVersion: 1\n")
    node.write("/etc/suite.conf", "realm = A")
    assert node.collect().discovered["file:/etc/suite.conf"]


class Tree:
    """A tree that is too large to be swept in every pass, with a clock and a count of the work."""

    def __init__(self, root: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.path = write(root / "node_modules", {f"{directory}/{n}.js": "1" for directory in "abc" for n in range(4)})
        self.now, self.read_seconds, self.list_seconds = 1000.0, 0.0, 0.0
        self.listed: list[str] = []
        self.read: list[str] = []
        read_directory, hash_file = listing.read_directory, digests.hash_file

        def note_listing(top: str, path: str, excluded: frozenset[str]) -> listing.Contents:
            self.listed.append(path)
            self.now += self.list_seconds
            return read_directory(top, path, excluded)

        def note_reading(file: listing.ProgramFile) -> str:
            self.read.append(os.path.relpath(file.path, self.path))
            self.now += self.read_seconds
            return hash_file(file)

        monkeypatch.setattr(listing, "read_directory", note_listing)
        monkeypatch.setattr(digests, "hash_file", note_reading)
        monkeypatch.setattr(digests, "SPARE_ENTRIES", 1)
        monkeypatch.setattr(digests, "is_settled", lambda changed: True)

    def summarize(self) -> str | None:
        self.listed, self.read = [], []
        summary = SoftwareDigests(self.path.with_name("cache"), lambda: self.now).summarize(str(self.path), ())
        return summary.digest if summary else None

    def change(self, name: str) -> None:
        """Write a file. The timestamp of its directory may be too coarse to show that it is new."""
        file = self.path / name
        before, is_new = file.parent.stat().st_ctime_ns, not file.exists()
        file.write_text("22")
        while is_new and file.parent.stat().st_ctime_ns == before:
            os.utime(file.parent)


def test_unchanged_tree_costs_no_access_to_its_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tree = Tree(tmp_path, monkeypatch)
    first = tree.summarize()
    assert (tree.summarize(), tree.listed, tree.read) == (first, [], [])
    tree.change("a/debug.log")
    assert (tree.summarize(), tree.listed, tree.read) == (first, [f"{tree.path}/a"], [])
    tree.change("b/new.js")
    assert (tree.summarize() != first, tree.read) == (True, ["b/new.js"])


def test_sweep_finds_a_file_that_was_overwritten_in_place(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tree = Tree(tmp_path, monkeypatch)
    first = tree.summarize()
    tree.change("c/1.js")
    tree.now += digests.SWEEP_SECONDS
    assert (tree.summarize() != first, tree.read) == (True, ["c/1.js"])


def test_slow_disk_is_read_over_several_passes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tree = Tree(tmp_path / "slow", monkeypatch)
    tree.read_seconds = digests.PASS_SECONDS / 4
    results = [(tree.summarize(), len(tree.read)) for _ in range(3)]
    assert results == [(None, 5), (None, 5), (Tree(tmp_path / "fast", monkeypatch).summarize(), 2)]


def test_walk_that_outlasts_a_pass_finishes_and_hides_no_other_program(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tree, small = Tree(tmp_path, monkeypatch), str(write(tmp_path / "small", {"a.js": "1"}))
    known = SoftwareDigests(tmp_path / "cache", lambda: tree.now).summarize(small, ())
    tree.list_seconds = digests.PASS_SECONDS
    slow = SoftwareDigests(tmp_path / "cache", lambda: tree.now)
    assert slow.summarize(str(tree.path), ()) is not None
    assert (slow.summarize(small, ()), slow.is_unfinished) == (known, False)


def test_requested_sweep_happens_once_and_may_take_another_pass(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    tree, other = Tree(tmp_path, monkeypatch), str(write(tmp_path / "other", {"a.js": "1"}))
    tree.summarize()
    SoftwareDigests(tmp_path / "cache", lambda: tree.now).summarize(other, ())
    tree.now = requested_at = tree.now + 1
    tree.list_seconds, passes = digests.PASS_SECONDS, []
    for _ in range(2):
        tree.listed, current = [], SoftwareDigests(tmp_path / "cache", lambda: tree.now, (), requested_at)
        for path in (str(tree.path), other):
            current.summarize(path, ())
        passes.append((str(tree.path) in tree.listed, other in tree.listed, current.is_unfinished))
    assert passes == [(True, False, True), (False, True, False)]


def test_pipes_loops_and_paths_that_leave_the_directory_are_not_followed(tmp_path: Path) -> None:
    record = "../secret.py,,\n/etc/passwd,,\nlink/secret.py,,\npipe.py,,\na.py,,\n"
    site = write(tmp_path, {"secret.py": "", "site/a.py": "", "site/a-1.dist-info/RECORD": record}) / "site"
    os.mkfifo(site / "pipe.py")
    (site / "link").symlink_to("..")
    for path in (site, site / "a.dist-info"):
        assert [file.path for file in listing.list_files(str(path))] == [f"{site}/a.py"]
