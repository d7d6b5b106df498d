"""Check that the contents of the distribution packages are derived from the product and that their scripts work."""

import platform
import re
import shutil
import subprocess
import sys
import tomllib
import zipfile
from dataclasses import dataclass
from pathlib import Path

import pytest

from hasys.api.schema.max_supported_cluster_level import LEVEL
from hasys.cli.main import COMMANDS
from hasys.model.compose import unit_of
from tools.packages import PACKAGING_DIR, Release, client, elf, manpages, tree

RELEASE = Release("1.2.3", "x86_64", 0)
SCRIPTS = ["debian/preinst", "debian/postinst", "debian/prerm", "debian/postrm", "home/package"]


@pytest.mark.parametrize("script", SCRIPTS)
def test_package_script_has_no_placeholder_or_syntax_error(script: str) -> None:
    text = RELEASE.render_template(script)
    assert not re.search(r"@[A-Z_]+@", text)
    result = subprocess.run(["sh", "-n"], input=text, text=True, capture_output=True, check=False)
    assert (result.returncode, result.stderr) == (0, "")


def test_packages_of_a_development_build_use_the_tilde_notation() -> None:
    release = Release("1.2.3.dev20260101120000", "x86_64", 0)
    for template in ("debian/control", "rpm/hasys.spec"):
        assert "\nVersion: 1.2.3~dev20260101120000\n" in release.render_template(template)


def test_progress_reaches_a_pipe_before_the_step_ends() -> None:
    """``os._exit`` discards buffered output."""
    code = "import os; from tools.packages.progress import Progress; Progress()('building'); os._exit(0)"
    assert re.fullmatch(
        r"\[0:\d\d\] building\n", subprocess.check_output([sys.executable, "-E", "-c", code], text=True)
    )


def test_installed_package_is_queried_with_new_cluster_level() -> None:
    assert f"renew --for-level {LEVEL}\n" in RELEASE.render_template("debian/preinst")
    assert f"renew --for-level {LEVEL}\n" in RELEASE.render_template("rpm/hasys.spec", {"TREE": "/tree"})


def test_libraries_install_nothing_outside_the_directory_of_hasys(tmp_path: Path) -> None:
    """rpmbuild fails on a file that the spec file does not list, and dpkg on a file of another package."""
    for name in ("hasys", "library"):
        with zipfile.ZipFile(tmp_path / f"{name}.whl", "w") as wheel:
            wheel.writestr(f"{name}/__init__.py", "")
            wheel.writestr(f"{name}-1.data/data/share/man/man1/{name}.1", "")
    tree.build(tmp_path / "root", tmp_path / "hasys.whl", [tmp_path / "library.whl"], RELEASE, lambda root: "")
    assert [page.name for page in (tmp_path / "root/usr/share/man/man1").iterdir()] == ["hasys.1.gz"]
    assert (tmp_path / "root" / tree.SITE_DIR / "library/__init__.py").exists()


@dataclass(frozen=True, slots=True)
class FakeRoot:
    """A temporary directory that the package scripts see as the root file system."""

    root: Path

    def add_file(self, file: str, text: str = "#!/bin/sh\n") -> None:
        path = self.root / file
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def render(self, script: str) -> str:
        return re.sub(r"(?<!\w)/(usr|etc|var|run)/", rf"{self.root}/\1/", RELEASE.render_template(script))

    def run(self, script: str, *args: str) -> subprocess.CompletedProcess[str]:
        command = ["sh", "-s", "-", *args]
        return subprocess.run(command, input=self.render(script), text=True, capture_output=True, check=False)


@pytest.fixture
def fake_root(tmp_path: Path) -> FakeRoot:
    return FakeRoot(tmp_path)


def unpack_package(fake_root: FakeRoot, build: str) -> None:
    """Replace the package's files as dpkg does. Their Python only logs its arguments."""
    shutil.rmtree(fake_root.root / "usr/lib/hasys/runtime", ignore_errors=True)
    fake_root.add_file("usr/lib/hasys/runtime/version", "1.2.3\n")
    fake_root.add_file("usr/lib/hasys/runtime/lib/module.py", build)
    python = '#!/bin/sh\necho "python $*"\n[ "$4" != activate ] || touch "${0%/bin/python}/activated"\n'
    for file in ("runtime/bin/python", "bin/python"):
        fake_root.add_file(f"usr/lib/hasys/{file}", python)


@pytest.mark.parametrize("name", ["hasys-manager", "hasys-notifier"])
@pytest.mark.parametrize("from_package", [True, False])
@pytest.mark.parametrize("restart_status", [0, 1])
def test_upgrade_restarts_manager_and_notifier_that_run_from_the_package(
    fake_root: FakeRoot, monkeypatch: pytest.MonkeyPatch, name: str, from_package: bool, restart_status: int
) -> None:
    unpack_package(fake_root, "")
    fake_root.add_file("programs/systemctl", f'#!/bin/sh\necho "systemctl $*"\nexit {restart_status}\n')
    monkeypatch.setenv("PATH", str(fake_root.root / "programs"), prepend=":")
    python = fake_root.root / "usr/lib/hasys/bin/python" if from_package else "/opt/venv/bin/python"
    fake_root.add_file(f"etc/systemd/system/{name}.service", f"[Service]\nExecStart={python} -P -m hasys manager run\n")

    result = fake_root.run("home/package", "installed")

    restart = [f"systemctl try-restart {name}.service"] if from_package else []
    assert (result.returncode, result.stdout.splitlines()[2:-1]) == (0, [*restart, "python -I -m hasys renew"])


def test_each_installation_gets_a_directory_that_the_next_one_does_not_change(fake_root: FakeRoot) -> None:
    fake_root.add_file("usr/lib/hasys/versions/1.2.3-1/left-by-a-power-loss")
    for build in ("first", "second"):
        unpack_package(fake_root, build)
        assert fake_root.run("home/package", "activate").returncode == 0
    versions = fake_root.root / "usr/lib/hasys/versions"
    found = {path.name: (path / "lib/module.py").read_text() for path in versions.iterdir()}
    assert found == {"1.2.3-1": "first", "1.2.3-2": "second"}


@pytest.mark.parametrize(("floor_status", "is_refused"), [(0, False), (1, False), (3, True)])
def test_files_of_the_previous_release_outlast_their_package(
    fake_root: FakeRoot, floor_status: int, is_refused: bool
) -> None:
    home = fake_root.root / "usr/lib/hasys"
    for file in ("lib/all/module.py", "lib/python3.11/site-packages/hasys.pth", "pyvenv.cfg"):
        fake_root.add_file(f"usr/lib/hasys/{file}", "old")
    fake_root.add_file("usr/bin/python3.11", f'#!/bin/sh\n[ "$2" != - ] || exit {floor_status}\necho "$0"\n')
    (home / "bin").mkdir()
    (home / "bin/python").symlink_to(fake_root.root / "usr/bin/python3.11")

    assert fake_root.run("debian/preinst", "upgrade").returncode == is_refused
    assert (home / "bin/python").is_symlink() == is_refused != (home / "versions").exists()
    if not is_refused:
        shutil.rmtree(home / "lib")
        assert subprocess.check_output([home / "bin/python"], text=True) == f"{home}/versions/legacy/bin/python\n"
        unpack_package(fake_root, "new")
        for _ in range(2):
            assert fake_root.run("home/package", "activate").returncode == 0
            assert (home / "lib/all/module.py").read_text() == "old"


def test_rpm_expands_nothing_in_the_scripts() -> None:
    assert "%" not in RELEASE.render_template("may-install") + RELEASE.render_template("may-remove")


@pytest.mark.parametrize(
    ("binary", "problems"),
    [
        (elf.Binary("x86_64", ("libc.so.6",), ("GLIBC_2.2.5", "GLIBC_2.28", "GLIBCXX_3.4.9", "OPENSSL_3.0.0")), []),
        (elf.Binary("aarch64", (), ()), ["is built for aarch64"]),
        (elf.Binary("x86_64", ("libicuuc.so.78",), ()), ["needs libicuuc.so.78"]),
        *(
            (elf.Binary("x86_64", (), (version,)), [f"needs {version}"])
            for version in ("GLIBC_2.29", "GLIBC_ABI_DT_RELR", "GLIBCXX_3.4.26", "CXXABI_1.3.13", "GCC_12.0.0")
        ),
    ],
)
def test_binary_that_would_not_load_on_the_oldest_system_is_reported(binary: elf.Binary, problems: list[str]) -> None:
    assert list(elf.find_problems(binary, "x86_64", elf.SYSTEM_LIBRARIES)) == problems


def test_build_fails_for_a_binary_of_this_machine(tmp_path: Path) -> None:
    """Every program that is linked against glibc 2.34 or later needs that version."""
    (tmp_path / "program").write_bytes(Path("/bin/true").read_bytes())
    (tmp_path / "text").write_text("not a binary")
    with pytest.raises(SystemExit, match=r"program: needs GLIBC_2\.34"):
        elf.check(tmp_path, platform.machine())


def test_damaged_installation_can_be_removed_unless_node_uses_it(fake_root: FakeRoot) -> None:
    assert fake_root.run("debian/prerm", "remove").returncode == 0
    unit = "etc/systemd/system/hasys-shop-n1-store.service"
    fake_root.add_file(unit, f"[Service]\nExecStart={fake_root.root}/usr/lib/hasys/bin/python -P -m hasys store run\n")
    result = fake_root.run("debian/prerm", "remove")
    assert result.returncode == 1
    assert result.stderr.count("\n") == 1
    assert "install this package again, then remove it" in result.stderr
    assert fake_root.run("debian/prerm", "upgrade").returncode == 0


def test_purge_removes_systemd_overrides_of_removed_units(fake_root: FakeRoot) -> None:
    units = "etc/systemd/system"
    fake_root.add_file(f"{units}/hasys-shop-n1.service.d/override.conf")
    fake_root.add_file(f"{units}/hasys-own-n1.service.d/override.conf")
    fake_root.add_file(f"{units}/hasys-own-n1.service")  # Belongs to a pip installation.
    assert fake_root.run("debian/postrm", "purge").returncode == 0
    remaining = {path.name for path in (fake_root.root / units).iterdir()}
    assert remaining == {"hasys-own-n1.service", "hasys-own-n1.service.d"}


def test_purge_keeps_volumes_and_quarantine_records(fake_root: FakeRoot) -> None:
    retained = ("volumes/data.img", "set-aside/data-1.img")
    for file in (*(f"var/lib/hasys/{name}" for name in retained), "etc/hasys/shop/n1/data/quarantine/q1.json"):
        fake_root.add_file(file)
    result = fake_root.run("debian/postrm", "purge")
    assert (result.returncode, "is kept" in result.stderr, (fake_root.root / "etc/hasys").exists()) == (0, True, False)
    assert all((fake_root.root / "var/lib/hasys" / name).exists() for name in (*retained, "quarantine/q1.json"))


def test_purge_removes_state_directory_without_data(fake_root: FakeRoot) -> None:
    (fake_root.root / "var/lib/hasys/volumes").mkdir(parents=True)
    result = fake_root.run("debian/postrm", "purge")
    assert (result.returncode, result.stderr, (fake_root.root / "var/lib/hasys").exists()) == (0, "", False)


def test_every_command_has_man_page_and_every_shell_has_completion(tmp_path: Path) -> None:
    manpages.write(tmp_path, "1.2.3", 0)
    pages = {page.stem: page.read_text("utf-8") for page in (tmp_path / "man/man1").iterdir()}
    assert set(pages) == {"hasys", *(f"hasys-{name}" for name in COMMANDS)}
    assert "\\-\\-force" in pages["hasys-failover"]
    assert "hasys config edit group web" in pages["hasys-config"]
    assert "node replace" in pages["hasys-node"]
    assert (tmp_path / "zsh/site-functions/_hasys").read_text("utf-8").startswith("#compdef hasys\n")
    assert len([path for path in tmp_path.rglob("*") if path.is_file()]) == len(pages) + 3


def test_data_files_are_patterns_so_that_pip_can_build_fresh_clone() -> None:
    """A fresh clone has no generated files. setuptools rejects a missing file but accepts a pattern with no match."""
    project = tomllib.loads(Path("pyproject.toml").read_text("utf-8"))
    files = [file for files in project["tool"]["setuptools"]["data-files"].values() for file in files]
    assert [file for file in files if "*" not in file] == []
    assert files


def test_standalone_client_is_importable_and_contains_no_node_code(tmp_path: Path) -> None:
    client.copy_modules(tmp_path)
    code = "import hasys.api.client as c; from hasys.api.client import resumable_watch; print(c.__file__)"
    result = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert result.stdout.startswith(str(tmp_path)), result.stderr
    node_packages = ("store", "guard", "reconciler", "cli", "node")
    assert not [path for part in node_packages for path in (tmp_path / "hasys" / part).glob("*")]


def test_standalone_client_contains_workflows_that_need_only_its_dependencies(tmp_path: Path) -> None:
    client.copy_modules(tmp_path)
    patterns = "workflows/**/*.py", "features/*/workflow.py", "features/*/workflow/**/*.py"
    files = sorted(file for pattern in patterns for file in Path("hasys").glob(pattern))
    assert [file for file in files if not (tmp_path / file).exists()] == []
    names = ", ".join(".".join(file.with_suffix("").parts) for file in files if file.stem != "__init__")
    code = (
        f"import sys, hasys.api.client; before = set(sys.modules); import {names}; print(hasys.__file__);"
        " print(*{name.partition('.')[0] for name in set(sys.modules) - before} - sys.stdlib_module_names)"
    )
    result = subprocess.run([sys.executable, "-c", code], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert result.stdout.startswith(str(tmp_path)), result.stderr
    assert set(result.stdout.splitlines()[1].split()) <= {"hasys", "google", "yaml"}


def test_needrestart_spares_nodes_and_compose_projects() -> None:
    settings = (PACKAGING_DIR / "debian/needrestart.conf").read_text()
    patterns = re.findall(r"^\$nrconf\{override_rc\}\{qr\((.*)\)\} = 0;$", settings, re.MULTILINE)
    units = ["hasys-shop-n1-agent.service", unit_of("wiki"), "nginx.service"]
    assert [unit for unit in units if any(re.search(pattern, unit) for pattern in patterns)] == units[:2]
