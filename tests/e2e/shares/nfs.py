"""A user-space NFS server and client from Debian, running in a private network namespace."""

import signal
import subprocess
import sys
import time
from pathlib import Path

PORT, MOUNT_PORT = 12049, 12048
_SERVER_CONFIG = """
NFS_CORE_PARAM {{
    NFS_Port = {port}; MNT_Port = {mount}; Protocols = 3; mount_path_pseudo = true;
    Enable_NLM = false; Enable_RQUOTA = false; Enable_UDP = false;
}}
NFSv4 {{ Graceless = true; RecoveryBackend = fs; RecoveryRoot = {folder}; }}

EXPORT {{
    Export_Id = 1; Path = {path}; Pseudo = /data; Protocols = 3; Transports = TCP;
    Access_Type = RW; Squash = No_Root_Squash; SecType = sys; FSAL {{ Name = VFS; fsid_type = Major64; }}
}}
"""
_START_SCRIPT = """
mount -t tmpfs tmpfs /run
rpcbind -f -w & registry=$!
trap 'kill -9 $registry $server; exit' TERM
sleep 0.3
ganesha.nfsd -F -f {folder}/conf -L {folder}/log -p {folder}/pid & server=$!
wait $server
"""
_CLIENT_SCRIPT = f"""
import ctypes, os, sys
nfs = ctypes.CDLL("libnfs.so.13")
nfs.nfs_init_context.restype = ctypes.c_void_p
nfs.nfs_get_error.restype = ctypes.c_char_p
nfs.nfs_pwrite.argtypes = [ctypes.c_void_p, ctypes.c_void_p, ctypes.c_uint64, ctypes.c_uint64, ctypes.c_char_p]
here = ctypes.c_void_p(nfs.nfs_init_context())
def must(result):
    if result < 0:
        sys.exit(nfs.nfs_get_error(here).decode())
nfs.nfs_set_version(here, 3)
url = b"nfs://127.0.0.1/data?nfsport={PORT}&mountport={MOUNT_PORT}&version=3&autoreconnect=-1"
nfs.nfs_parse_url_dir.restype = ctypes.c_void_p
nfs.nfs_parse_url_dir(here, url)
nfs.nfs_set_autoreconnect(here, -1)
must(nfs.nfs_mount(here, b"127.0.0.1", b"/data"))
file = ctypes.c_void_p()
must(nfs.nfs_open2(here, b"/journal", os.O_CREAT | os.O_WRONLY, 0o644, ctypes.byref(file)))
number = 0
while True:
    line = b"%9d\\n" % number
    must(nfs.nfs_pwrite(here, file, 10 * number, 10, line))
    must(nfs.nfs_fsync(here, file))
    print(number, flush=True)
    number += 1
"""
"""The client opens one file once and never reopens it."""


class NetworkNamespace:
    """A network namespace that has only a loopback interface."""

    def __init__(self) -> None:
        self._holder = subprocess.Popen(["unshare", "-n", "sh", "-c", "ip link set lo up; exec sleep 3600"])
        time.sleep(0.3)

    def spawn(self, *argv: str, stdout: Path | None = None) -> subprocess.Popen[bytes]:
        """Start a process in the namespace, with a private view of the current mounts."""
        command = ["nsenter", f"--net=/proc/{self._holder.pid}/ns/net", "unshare", "-m", *argv]
        if stdout is None:
            return subprocess.Popen(command)
        with stdout.open("ab") as output:
            return subprocess.Popen(command, stdout=output, stderr=output)

    def close(self) -> None:
        self._holder.kill()
        self._holder.wait()


class NfsServer:
    """An NFS-Ganesha server that exports one directory."""

    def __init__(self, network: NetworkNamespace, path: Path, state_dir: Path) -> None:
        state_dir.mkdir()
        (state_dir / "conf").write_text(_SERVER_CONFIG.format(path=path, folder=state_dir, port=PORT, mount=MOUNT_PORT))
        self._process, self._log = network.spawn("sh", "-c", _START_SCRIPT.format(folder=state_dir)), state_dir / "log"

    def is_ready(self) -> bool:
        """Return whether the server accepts clients."""
        return self._log.exists() and "NFS SERVER INITIALIZED" in self._log.read_text(errors="replace")

    def close(self) -> None:
        self._process.send_signal(signal.SIGTERM)
        self._process.wait()


def start_client(network: NetworkNamespace, output: Path) -> subprocess.Popen[bytes]:
    """Start a client that writes consecutive numbers to one file, each with an fsync.

    The client logs each acknowledged number to ``output``.
    """
    return network.spawn(sys.executable, "-c", _CLIENT_SCRIPT, stdout=output)
