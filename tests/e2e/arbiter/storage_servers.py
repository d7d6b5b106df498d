"""Real storage servers in a lab: the kernel's NFS server in a guest, and Samba and SeaweedFS on a namespace machine."""

import json
import shlex
import shutil
from abc import ABC, abstractmethod
from pathlib import Path

from hasys.lab.lab import Lab  # noqa: TID251  # The servers hold no resource of a group.
from hasys.lab.machine import Spec
from hasys.lab.shell import LabError, until
from tests.e2e.vm.servers import GuestLab, GuestMachine
from tests.support.arbiter.bucket_mock import ACCESS_KEY, BUCKET, SECRET_KEY

HOST, ADDRESS = 20, "10.77.0.20"
S3_ENDPOINT = f"http://{ADDRESS}:8333"
PASSWORD = "samba-password"
START_TIMEOUT = 120.0


class StorageServer(ABC):
    """A server that keeps its data across a power loss. The constructor powers it on."""

    PROGRAM = ""
    """The program that the host needs, if any."""

    @abstractmethod
    def __init__(self, lab: GuestLab) -> None: ...

    @abstractmethod
    def power_on(self) -> None:
        """Boot the server, and wait until it accepts clients."""

    @abstractmethod
    def power_off(self) -> None: ...


class NfsServer(StorageServer):
    """Exports /hasys with NFS 4 and the default lease and grace times."""

    _START_SCRIPT = """
mkdir -p /state/hasys-export/hasys /etc/nfs.conf.d /run/rpc_pipefs; chown nobody /state/hasys-export/hasys
echo '/state/hasys-export 10.77.0.0/24(rw,sync,fsid=0,no_subtree_check)' > /etc/exports
modprobe nfsd; mountpoint -q /proc/fs/nfsd || mount -t nfsd nfsd /proc/fs/nfsd
mountpoint -q /run/rpc_pipefs || mount -t rpc_pipefs sunrpc /run/rpc_pipefs
exportfs -r; nfsdcld; rpc.mountd -N 3; rpc.nfsd -N 3 8; sync
"""

    def __init__(self, lab: GuestLab) -> None:
        self._guest = GuestMachine(lab, Spec("nas4", HOST))  # A guest's name must end in a digit of its own.
        lab.on_close(self._guest.reap)
        self.power_on()

    def power_on(self) -> None:
        self._guest.power_on()
        self._guest.run("sh", "-ec", self._START_SCRIPT, timeout=START_TIMEOUT)

    def power_off(self) -> None:
        self._guest.power_off()


class NamespaceServer(StorageServer):
    """A server on a machine of namespaces, whose writes survive a power loss even if they were not flushed."""

    def __init__(self, lab: Lab) -> None:
        self._lab, self.machine = lab, lab.machine("nas", HOST)
        self._start()

    @abstractmethod
    def _start(self) -> None: ...

    def power_on(self) -> None:
        self._lab.power_on("nas")
        self._start()

    def power_off(self) -> None:
        self._lab.power_off("nas")

    def _wait_success(self, script: str) -> None:
        def succeeds() -> bool:
            try:
                self.machine.run("sh", "-ec", script, timeout=START_TIMEOUT)
            except LabError:
                return False
            return True

        until(succeeds, START_TIMEOUT, f"success of: {script}", every=0.5)


class SambaServer(NamespaceServer):
    """Shares ``hasys`` with Samba's default settings."""

    PROGRAM = "smbd"

    def _start(self) -> None:
        state, settings = self.machine.disk / "samba", self.machine.disk / "smb.conf"
        for directory in (state, self.machine.disk / "share"):
            directory.mkdir(exist_ok=True)
        kinds = ("private dir", "lock directory", "state directory", "cache directory", "pid directory", "ncalrpc dir")
        (state / "users").write_text("root = hasys\n")
        settings.write_text(
            "[global]\n"
            + "".join(f"{kind} = {state}\n" for kind in kinds)
            + f"log file = {state}/log\nusername map = {state}/users\n"
            + f"[hasys]\npath = {self.machine.disk}/share\nread only = no\n"
        )
        self.machine.run("smbpasswd", "-c", str(settings), "-s", "-a", "root", feed=f"{PASSWORD}\n{PASSWORD}\n")
        (state / "smbd.pid").unlink(missing_ok=True)
        self.machine.run("smbd", "-D", "-s", str(settings))
        self._wait_success(f"smbclient -s {settings} //{ADDRESS}/hasys -U hasys%{PASSWORD} -c ls")


class SeaweedServer(NamespaceServer):
    """Serves one bucket, and checks the signature of each request."""

    PROGRAM = "weed"

    def _start(self) -> None:
        disk, program = self.machine.disk, shutil.which(self.PROGRAM)
        command = shlex.join(seaweed_command(disk, ADDRESS, Path("/run")))
        self.machine.spawn("sh", "-c", f"cd {disk}; exec {command} >>{self.machine.log} 2>&1")
        self._wait_success(f"curl -sf -F file=@{disk}/s3.json http://{ADDRESS}:8888/ready/")
        self.machine.run(str(program), "shell", f"-master={ADDRESS}:9333", feed=f"s3.bucket.create -name {BUCKET}\n")
        # The second write after a start can block for over ten seconds, until the server's lock manager is ready.
        put = (
            f"curl -sf --aws-sigv4 aws:amz:us-east-1:s3 -u {ACCESS_KEY}:{SECRET_KEY} -T {disk}/s3.json "
            f"-H 'x-amz-content-sha256: UNSIGNED-PAYLOAD' {S3_ENDPOINT}/{BUCKET}/ready"
        )
        self._wait_success("; ".join([put] * 3))


def seaweed_command(directory: Path, address: str, socket_dir: Path | None = None) -> list[str]:
    """Write the server's identities into its data directory, and return the command that runs it."""
    credentials = [{"accessKey": ACCESS_KEY, "secretKey": SECRET_KEY}]
    identity = {"name": "hasys", "credentials": credentials, "actions": ["Read", "Write", "List"]}
    (directory / "s3.json").write_text(json.dumps({"identities": [identity]}))
    socket_dir = socket_dir or directory
    return [
        str(shutil.which(SeaweedServer.PROGRAM)), "server", f"-dir={directory}", f"-ip={address}",
        "-master.telemetry=false", "-master.volumeSizeLimitMB=64", "-volume.max=20", "-volume.minFreeSpace=10MiB",
        f"-filer.localSocket={socket_dir}/filer.sock", "-s3", f"-s3.config={directory}/s3.json",
        f"-s3.localSocket={socket_dir}/s3.sock", "-s3.port.iceberg=0", f"-ip.bind={address}",
    ]  # fmt: skip
