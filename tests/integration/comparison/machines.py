"""A directory tree that stands for a machine with one packaged service."""

import datetime
import hashlib
import time
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from hasys.comparison.collector import Collector, GroupRequest, GroupResult
from hasys.comparison.machine import Account, Accounts, Machine
from hasys.comparison.requirements import Invocation, Requirements
from hasys.model.difference_rules import NodeFact, assess

UNIT = "[Service]\nUser=app\nEnvironmentFile=-/etc/default/app\nExecStart=/usr/sbin/appd\nLimitNOFILE=1024\n"
CONFIG = "port = 80\ninclude /etc/app/conf.d/*.conf\nlog = /var/log/app/app.log\ncertificate = /etc/ssl/app.crt\n"
SERVICE = Requirements(units=("app.service",), managed_paths=("/srv/data",), shares_files=True)


class FakeAccounts(Accounts):
    """The single user ``app``."""

    uid = 101

    def user(self, name: str) -> Account | None:
        return Account(self.uid, ("app",)) if name == "app" else None


class Node:
    """A machine with the package ``app``."""

    def __init__(self, root: Path, name: str, address: str) -> None:
        self.root, self.name, self.accounts = root / name, name, FakeAccounts()
        (data_dir := root / f"{name}-data").mkdir(parents=True, exist_ok=True)
        now = time.time()  # The clock stands still, so no pass runs out of time.
        self.collector = Collector(Machine(str(self.root), self.accounts), (name, address), data_dir, lambda: now)
        self.install("1.0-1")
        self.write("/etc/app/conf.d/site.conf", f"name = {name}\nlisten = {address}:80\nserver-id = {name[1]}\n")
        self.write("/var/log/app/app.log", name)
        self.write("/etc/ssl/app.crt", certificate(f"{name}.example.com", "shop.example.com"))

    def write(self, path: str, content: str, mode: int = 0o644) -> None:
        file = self.root / path[1:]
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(content)
        file.chmod(mode)

    def install(self, version: str, status: str = "installed") -> None:
        files = {"/lib/systemd/system/app.service": UNIT, "/usr/sbin/appd": version, "/etc/app/app.conf": CONFIG}
        for path, content in files.items():
            self.write(path, content, 0o755 if "bin" in path else 0o644)
        sums = {
            path: hashlib.md5(content.encode(), usedforsecurity=False).hexdigest() for path, content in files.items()
        }
        self.write("/var/lib/dpkg/info/app.list", "".join(f"{path}\n" for path in ("/etc", "/etc/app", *files)))
        self.write("/var/lib/dpkg/info/app.md5sums", "".join(f"{sums[path]}  {path[1:]}\n" for path in files))
        self.write(
            "/var/lib/dpkg/status",
            f"Package: app\nStatus: install ok {status}\nVersion: {version}\n"
            f"Conffiles:\n /etc/app/app.conf {sums['/etc/app/app.conf']}\nDescription: x\n Package: not-a-field\n\n",
        )

    def collect(
        self, requirements: Requirements = SERVICE, keys: tuple[str, ...] = (), key: bytes = b"k"
    ) -> GroupResult:
        return self.collector.collect({"g": GroupRequest(requirements, keys)}, key)["g"]


def certificate(*names: str, days: int = 30) -> str:
    key = ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, names[0])])
    end = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days)
    builder = x509.CertificateBuilder(subject, subject, key.public_key(), 1, end - datetime.timedelta(days=90), end)
    builder = builder.add_extension(x509.SubjectAlternativeName(map(x509.DNSName, names)), critical=False)
    return builder.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM).decode()


def compare(active: Node, standby: Node, requirements: Requirements = SERVICE) -> dict[str, str]:
    """Return the message of each difference by its key. That of a notable one begins with ``notable``."""
    found = [node.collect(requirements).discovered for node in (active, standby)]
    keys = tuple(sorted({*found[0], *found[1]}))
    ours, theirs = (node.collect(requirements, keys).facts for node in (active, standby))
    differences = {}
    for key in ours.keys() & theirs.keys():
        facts = [
            NodeFact(
                node.name,
                fact.attributes,
                dict.fromkeys([*ours[key].settings, *theirs[key].settings], "") | dict(fact.settings),
            )
            for node, fact in ((active, ours[key]), (standby, theirs[key]))
        ]
        if assessment := assess(key, *facts):
            is_breaking = assessment.is_breaking and any(discovered.get(key) for discovered in found)
            differences[key] = assessment.message if is_breaking else f"notable: {assessment.message}"
    return differences


def run_process(node: Node, *libraries: str) -> Requirements:
    """Make the service appear to run with the libraries loaded, and return the requirements that name its cgroup."""
    node.write("/proc/self/mountinfo", "30 1 0:40 / /sys/fs/cgroup rw - cgroup2 cgroup2 rw\n")
    node.write("/sys/fs/cgroup/g/cgroup.procs", "7\n")
    node.write("/proc/7/maps", "".join(f"1000-2000 r-xp 00000000 08:01 12    {path}\n" for path in libraries))
    (node.root / "proc/7/fd").mkdir()
    (node.root / "proc/7/exe").symlink_to("/usr/sbin/appd")
    (node.root / "proc/7/root").symlink_to(node.root)
    return Requirements(services=(Invocation(("/usr/sbin/appd",)),), cgroups=("g",), managed_paths=("/etc/app",))
