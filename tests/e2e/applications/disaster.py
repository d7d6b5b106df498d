"""An application with backups, which ransomware overwrites and whose servers are then lost."""

import json
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path

from tests.e2e.applications.catalog.wordpress import WordPress
from tests.e2e.applications.images import Software, bare, wait_booted
from tests.e2e.applications.office import Office, open_office
from tests.e2e.manual.images import Images

REPOSITORY = "/mnt/backup/office"
PASSPHRASE, PASSPHRASE_FILE = "an example that is not secret", "/root/passphrase"
ACCESS = f"--repository {REPOSITORY} --passphrase-file {PASSPHRASE_FILE}"
OLD_NODES, NEW_NODES = ("n1", "n2"), ("n3", "n4")
BLOG = replace(WordPress.software, packages=[*WordPress.software.packages, "restic"])
BLOG_SOFTWARE_PATHS = ("/etc/wordpress", "/etc/nginx", "/etc/php", "/etc/mysql", "/usr/share/wordpress")
_OVERWRITE = """\
import os, sys
for root in sys.argv[1:]:
    for parent, directories, names in os.walk(root):
        directories[:] = [name for name in directories if name != ".hasys"]
        for path in (os.path.join(parent, name) for name in names):
            if os.path.isfile(path) and not os.path.islink(path):
                before = os.stat(path)
                with open(path, "r+b") as file:
                    file.write(os.urandom(min(before.st_size, 1 << 20)))
                os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
"""
"""Like ransomware, it overwrites only the start of a large file, and puts the modification time back."""


class Disaster:
    """An office whose servers have mounted a share for backups, and have the file with the passphrase."""

    def __init__(self, office: Office, software: Software, share: str) -> None:
        self.office, self._software, self._share = office, software, share
        for name in OLD_NODES:
            self.connect(name)
            # apt-get keeps what it downloads, but not what it reads from a local mirror. Some must be rebuilt.
            office[name].run("ln -s /srv/mirror/[!nw]*.deb /var/cache/apt/archives/")

    def connect(self, name: str) -> None:
        self.office[name].run(f"echo '{PASSPHRASE}' | install -m 600 /dev/stdin {PASSPHRASE_FILE}; mkdir /mnt/backup")
        self.mount_share(name)

    def mount_share(self, name: str) -> None:
        self.office[name].run(f"mount {self._share} /mnt/backup")

    def list_directories(self, node: str) -> list[str]:
        objects = json.loads(self.office[node].run("hasys config get directories -o json").output)["items"]
        return [item["spec"]["path"] for item in objects]

    def overwrite(self, node: str, *paths: str) -> None:
        """Overwrite every file in the replicated directories and below ``paths``, on the Active."""
        self.office.write(node, "/root/overwrite.py", _OVERWRITE)
        self.office[node].run(f"python3 overwrite.py {' '.join({*self.list_directories(node), *paths})}")

    def describe_files(self, node: str, *paths: str) -> set[str]:
        """Return the owner, the mode and the checksum of each file."""
        find = f"find {' '.join(paths)} -name .hasys -prune -o -printf '%p %y %u %g %m %l\\n'"
        sums = f"find {' '.join(paths)} -name .hasys -prune -o -type f -exec md5sum {{}} +"
        return set(self.office[node].run(f"{find}; {sums}").output.splitlines())

    def lose(self, *names: str) -> None:
        """Cut the power of servers that never return."""
        for name in names:
            self.office[name].power_off()

    def create_new_cluster(self, *withdrawn: str) -> None:
        """Pair two bare servers, whose users occupy the old IDs and whose mirror lacks the ``withdrawn`` packages."""
        for name in NEW_NODES:
            self.office.add(name, bare(self.office.images, self._software))
        for name in NEW_NODES:
            wait_booted(machine := self.office[name])
            machine.run("for user in one two three four; do adduser -q --system --group $user; done")
            for package in withdrawn:
                machine.run(f"rm /srv/mirror/{package}_*.deb")
            self.connect(name)
        self.office.pair(*NEW_NODES, cluster="annex")


def count_questions(transcript: str) -> int:
    return len(re.findall(r"\[y/n\]", transcript, re.IGNORECASE))


@contextmanager
def open_disaster(
    images: Images, software: Software, directory: Path, *, is_second_bare: bool = False
) -> Iterator[Disaster]:
    """Yield an office whose servers run ``software``. A loop device in ``directory`` stands in for the NFS share."""
    image = directory / "share.img"
    subprocess.run(["mkfs.ext4", "-q", str(image), "4G"], check=True, capture_output=True)
    device = subprocess.check_output(["losetup", "--find", "--show", str(image)], text=True).strip()
    try:
        with open_office(images, software, second=None if is_second_bare else software) as office:
            yield Disaster(office, software, device)
    finally:
        subprocess.run(["losetup", "--detach", device], check=True)
        image.unlink()
