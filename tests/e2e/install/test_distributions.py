"""Test that hasys works without its source tree when it is installed from a wheel, a Git URL or the .deb.

The demo needs the namespaces and cgroups of the host, so it cannot run on a lab machine. Each command instead runs in a
private mount namespace that hides the source tree. The files of the .deb exist only in that namespace.
"""

import re
import shutil
import socket
import ssl
import subprocess
import sys
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from urllib.parse import urljoin

import pytest

from hasys.lab.lab import missing
from hasys.lab.shell import until
from tests import ROOT
from tests.e2e.install import root_filesystems
from tests.e2e.install.bare_machine import PATH, BareMachine
from tests.support.lab.environment import lab_or_skip
from tests.support.ports import free_port
from tools.packages.tree import SITE_DIR
from tools.version import Version, build_version, write_version

pytestmark = [pytest.mark.lab, pytest.mark.long, pytest.mark.timeout(3600)]

START_TIMEOUT_SECONDS = 120.0
"""Far more than the manager normally needs to start serving."""
_ISOLATE_SCRIPT = """
set -e
checkout=$1 package=$2
shift 2
mount -t tmpfs tmpfs "$checkout"
mkdir -p /run/netns
mount -t tmpfs tmpfs /run/netns  # Other mount namespaces would see the demo's entries as broken.
if [ -n "$package" ]; then
  mount -t overlay overlay -o "lowerdir=$package/usr:/usr" /usr
  mount --bind "$package/usr/lib/hasys" /usr/lib/hasys  # The package's hook writes there.
fi
exec "$@"
"""


@dataclass(frozen=True, slots=True)
class Installation:
    """An installed hasys, and the version that it must report."""

    home: Path
    program: str
    version: str
    unpacked_deb: Path | None = None

    def command(self, *argv: str) -> list[str]:
        """Return a command line that runs ``argv`` without the source tree and without this process's environment."""
        isolate = ["unshare", "--mount", "--propagation=slave", "sh", "-c", _ISOLATE_SCRIPT, "isolate", str(ROOT)]
        environment = ["env", "-i", f"--chdir={self.home}", f"HOME={self.home}", "LANG=C.UTF-8", PATH]
        return [*isolate, str(self.unpacked_deb or ""), *environment, *argv]

    def hasys(self, *args: str) -> str:
        """Run hasys to a successful end and return its output."""
        return _run(*self.command(self.program, *args))


def _run(*argv: str | Path) -> str:
    result = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False, cwd="/")
    assert result.returncode == 0, f"{result.stdout}{result.stderr}"
    return result.stdout


def _deb_version(package: Path) -> Version:
    return Version.parse(_run("dpkg-deb", "--field", package, "Version").strip().replace("~", "."))


def _install_with_pip(home: Path, requirement: str, version: Version) -> Installation:
    _run(Path(sys.executable).resolve(), "-m", "venv", home / "venv")
    _run("env", "-u", "PYTHONPATH", home / "venv/bin/pip", "install", "--quiet", requirement)
    assert f"\nVersion: {version}\n" in _run(home / "venv/bin/python", "-I", "-m", "pip", "show", "hasys")
    return Installation(home, str(home / "venv/bin/hasys"), str(version))


def _install_wheel(home: Path, deb: Path) -> Installation:
    (wheel,) = deb.parent.glob("hasys-*.whl")
    return _install_with_pip(home, f"{wheel}[manager]", _deb_version(deb))


def _install_git_url(home: Path, _: Path) -> Installation:
    """Install the current commit. Uncommitted changes are not part of it."""
    repository = home / "repository"
    _run("git", "clone", "--quiet", ROOT, repository)
    # Debian 12's pip rejects a requirement whose URL has no host.
    requirement = f"hasys[manager] @ git+file://localhost{repository}"
    installation = _install_with_pip(home, requirement, build_version(repository))
    shutil.rmtree(repository)
    return installation


def _install_deb(home: Path, deb: Path) -> Installation:
    """Unpack the package, and run only the part of its hook that does not concern the services of this host."""
    _run("dpkg-deb", "--extract", deb, home / "package")
    installation = Installation(home, "hasys", str(_deb_version(deb)), home / "package")
    _run(*installation.command("/usr/lib/hasys/package", "activate"))
    return installation


_INSTALLERS = {"wheel": _install_wheel, "git": _install_git_url, "deb": _install_deb}


@pytest.fixture(scope="module", params=_INSTALLERS)
def installation(
    request: pytest.FixtureRequest, packages: Sequence[Path], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Installation]:
    if unmet := missing():
        pytest.skip(unmet)
    home = tmp_path_factory.mktemp(request.param)
    yield _INSTALLERS[request.param](home, packages[0])
    shutil.rmtree(home)


@contextmanager
def _manager(installation: Installation) -> Iterator[tuple[str, ssl.SSLContext]]:
    """Run the web manager on the loopback address, and yield its URL and a TLS context that trusts only it."""
    port = free_port()
    data = installation.home / "manager"
    command = installation.command(
        installation.program, "manager", "run", f"--listen=127.0.0.1:{port}", f"--data={data}"
    )
    with subprocess.Popen(command) as process:

        def is_listening() -> bool:
            assert process.poll() is None, "the manager exited"
            with socket.socket() as client:
                return (data / "page.crt").exists() and client.connect_ex(("127.0.0.1", port)) == 0

        try:
            until(is_listening, START_TIMEOUT_SECONDS, "the manager to listen", every=0.2)
            yield f"https://127.0.0.1:{port}/", ssl.create_default_context(cafile=data / "page.crt")
        finally:
            process.terminate()


def test_version_and_manual(installation: Installation) -> None:
    assert installation.hasys("version").splitlines()[0] == f"hasys {installation.version}"
    assert "## Upgrade hasys" in installation.hasys("help", "--manual", "maintenance")
    assert "hasys renew" in installation.hasys("help", "upgrade-and-rollback")
    assert "VirtualIP" in installation.hasys("help", "--manual", "examples/web.yaml")


def test_demo_succeeds(installation: Installation) -> None:
    output = installation.hasys("demo")
    print(output)
    assert "no two machines ever held the address" in output


def test_manager_serves_the_page_and_the_online_help(installation: Installation) -> None:
    pages = {"": '<div id="page">', "help": "hasys manual", "help/guides/web-manager.html": "hasys manager install"}
    with _manager(installation) as (root, context):
        opener = urllib.request.build_opener(
            urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=context)
        )
        for path, expected in pages.items():
            with opener.open(root + path, timeout=START_TIMEOUT_SECONDS) as response:
                url, html = response.url, response.read().decode()
            assert expected in html
            assets = [urljoin(url, name) for name in re.findall(r'(?:src|href)="([^"]+\.(?:js|css|png|svg))"', html)]
            assert assets
            for asset in assets:
                assert asset.startswith(root)
                with opener.open(asset, timeout=START_TIMEOUT_SECONDS) as response:
                    assert response.headers.get_content_type() != "text/html", asset


def _repack(deb: Path, version: Version, directory: Path) -> None:
    """Write the package to ``directory`` with the version that the build of another commit would have."""
    tree = directory / "tree"
    _run("dpkg-deb", "--raw-extract", deb, tree)
    write_version(tree / SITE_DIR, version)
    control = tree / "DEBIAN/control"
    control.write_text(re.sub(r"(?m)^Version: .*", f"Version: {version.native}", control.read_text("utf-8")), "utf-8")
    _run("dpkg-deb", "-Znone", "--build", tree, directory / "later.deb")
    shutil.rmtree(tree)


def test_apt_upgrades_to_the_build_of_the_next_commit(packages: Sequence[Path], tmp_path: Path) -> None:
    current = _deb_version(packages[0])
    major, minor, patch = current.release
    later = replace(current, dev=current.dev + 1) if current.dev else Version((major, minor, patch + 1), 1)
    _repack(packages[0], later, tmp_path)
    rootfs = root_filesystems.ensure_rootfs("bookworm", packages)
    with lab_or_skip() as lab:
        machine = BareMachine(lab, "n1", 1, rootfs, "192.0.2.11/24")
        machine.wait_booted()
        for package, version in ((packages[0], current), (tmp_path / "later.deb", later)):
            shutil.copy(package, machine.machine.root / "root")
            machine.run(f"apt-get install -y -qq ./{package.name}")  # With -y, apt refuses a downgrade.
            assert machine.run("hasys --version").output.strip() == f"hasys {version}"
        assert machine.run("zcat /usr/share/doc/hasys/NEWS.gz").output.startswith("# Changelog")
