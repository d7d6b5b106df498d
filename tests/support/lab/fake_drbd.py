"""A fake DRBD with one resource: /proc/drbd, drbdadm and drbdsetup, backed by a state file that tests can change.

tests/conformance/drbd.py checks both this fake and, in a guest, the real DRBD (``make vm-test``).
"""

import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from hasys.linux.drbd import DrbdPaths

PROC_8 = """\
version: 8.4.11 (api:1/proto:86-101)
srcversion: 5B6F3F47D6A9B2F8C6F6AB1
"""
STATES_8 = """\
 {minor}: cs:{state} ro:{role}/{peer_role} ds:{disk}/{peer_disk} C {io}-----
    ns:0 nr:0 dw:0 dr:0 al:0 bm:0 lo:0 pe:0 ua:0 ap:0 ep:1 wo:f oos:{oos}
"""
PROC_9 = """\
version: 9.1.23 (api:2/proto:86-121)
GIT-hash: 0000000000000000000000000000000000000000 build by nobody@nowhere, 2024-11-20 00:00:00
Transports (api:20): tcp (9.1.23)
"""
PROGRAM = """\
#!{python} -IS
import json, os, sys
with open({state!r}) as f:
    s = json.load(f)
name, verb, words = os.path.basename(sys.argv[0]), sys.argv[1], sys.argv[2:]
with open({calls!r}, "a") as f:
    f.write(" ".join([verb, *words]) + "\\n")

def fail(code, text):
    sys.stderr.write(text + "\\n")
    sys.exit(code)

def refuse(code, text):
    sys.stderr.write(s["resource"] + ": State change failed: " + text + "\\n")
    fail(code, "Command 'drbdsetup " + verb + " " + s["resource"] + "' terminated with exit code " + str(code))

if words[0] != (str(s["minor"]) if verb == "resume-io" else s["resource"]):
    fail(10, words[0] + ": No such resource" if name == "drbdsetup" else
         "'" + words[0] + "' not defined in your config (for this host).")
connected = s["state"] not in ("StandAlone", "WFConnection", "Connecting")
if verb == "resume-io":
    s["suspended"] = ""
elif verb == "dump":
    if s["handler"] is None:
        fail(10, "drbd.d/other.res:1: Parse error")
    print("resource r0 {{ handlers {{ " + s["handler"] + " }} }}")
    sys.exit(0)
elif name == "drbdsetup":
    if not s["up"]:
        fail(10, words[0] + ": No such resource")
    if verb == "show":
        option = "" if s["protocol"] == "C" else "protocol\\t\\t" + s["protocol"] + ";\\n"
        option += "fencing\\t\\tresource-and-stonith;\\n" if s["fencing"] else ""
        print('resource "r0" {{\\n connection {{\\n net {{\\n' + option + '_name\\t\\t"n2";\\n}}\\n}}\\n}}')
        sys.exit(0)
    if "--json" not in words:
        print(s["resource"], "role:" + s["role"], "suspended:" + s["suspended"] if s["suspended"] else "")
        sys.exit(0)
    peer = dict(volume=0)
    peer["replication-state"] = s["state"] if connected else "Off"
    peer["peer-disk-state"], peer["out-of-sync"] = s["peer_disk"], s["oos"]
    connection = dict(name="n2", peer_devices=[peer])
    connection["connection-state"] = "Connected" if connected else s["state"]
    connection["peer-role"] = s["peer_role"]
    device = dict(volume=0, minor=s["minor"], size=s["size"])
    device["disk-state"] = s["disk"]
    entry = dict(name=s["resource"], role=s["role"], suspended=bool(s["suspended"]))
    print(json.dumps([dict(entry, devices=[device], connections=[connection])]))
    sys.exit(0)
elif verb == "primary":
    if connected and s["peer_role"] == "Primary":
        refuse(11, "(-1) Multiple primaries not allowed by config")
    if s["disk"] == "Consistent" and s["handler"]:
        s["disk"], s["peer_disk"] = "UpToDate", "Outdated"
    if s["disk"] != "UpToDate" and not (connected and s["peer_disk"] == "UpToDate"):
        refuse(17, "(-2) Need access to UpToDate data")
    s["role"] = "Primary"
elif verb == "secondary":
    with open("/proc/self/mounts") as f:
        mounted = any(line.split()[0] == s["device"] for line in f)
    held = s["held"] is True or (s["held"] and os.path.exists("/proc/%d/exe" % s["held"]))
    if s["role"] == "Primary" and (mounted or held):
        refuse(11, "(-12) Device is held open by someone")
    s["role"] = "Secondary"
elif verb == "outdate":
    s["disk"] = "Outdated"
elif verb == "disconnect":
    s["state"], s["peer_role"], s["peer_disk"] = "StandAlone", "Unknown", "DUnknown"
elif verb == "connect":
    s["state"] = s["searching"]
elif verb == "down":
    s["up"], s["role"] = False, "Secondary"
elif verb == "up":
    s["up"], s["state"] = True, s["searching"]
    if s["fencing"] and s["disk"] == "UpToDate" and s["peer_disk"] != "Outdated":
        s["disk"] = "Consistent"
else:
    fail(20, "Unknown command '" + verb + "'")
with open({state!r} + ".new", "w") as f:
    json.dump(s, f)
os.replace({state!r} + ".new", {state!r})
if s["version"] == 8:
    with open({proc!r} + ".new", "w") as f:
        f.write({proc_8!r} + ({states_8!r}.format(io="s" if s["suspended"] else "r", **s) if s["up"] else ""))
    os.replace({proc!r} + ".new", {proc!r})
"""


@dataclass(frozen=True, slots=True)
class FakeDrbdPaths(DrbdPaths):
    """DRBD paths that treat every device path as the device with the configured minor number."""

    minor_number: int = 0

    def minor(self, device: str) -> int | None:
        return self.minor_number


class FakeDrbd:
    """One resource, ``r0``, that starts up as a Secondary in sync with a Secondary on another node."""

    resource = "r0"

    def __init__(self, directory: Path, version: int = 8, device: str = "/dev/drbd0") -> None:
        self.device, self.version = device, version
        self._state, self._calls, proc = directory / "state.json", directory / "calls", directory / "proc"
        directory.mkdir()
        connected, self.searching = ("Connected", "WFConnection") if version == 8 else ("Established", "Connecting")
        initial: dict[str, Any] = {
            "resource": self.resource, "minor": 0, "version": version, "device": device, "searching": self.searching,
            "up": True, "held": False, "size": 65536, "oos": 0, "state": connected, "protocol": "C",
            "role": "Secondary", "disk": "UpToDate", "peer_role": "Secondary", "peer_disk": "UpToDate",
            "fencing": False, "handler": "", "suspended": "",
        }  # fmt: skip
        text = PROGRAM.format(
            python=sys.executable, state=str(self._state), calls=str(self._calls), proc=str(proc),
            proc_8=PROC_8, states_8=STATES_8,
        )  # fmt: skip
        for name in ("drbdadm", "drbdsetup"):
            (directory / name).write_text(text)
            (directory / name).chmod(0o755)
        self._proc = proc
        self.kernel = FakeDrbdPaths(proc, directory / "block", f"{directory}/")
        size = directory / "block" / f"{self.kernel.major}:0" / "size"
        size.parent.mkdir(parents=True)
        size.write_text(f"{initial['size'] * 2}\n")
        self._write_state(initial)

    def set(self, **changes: object) -> None:
        """Change the state as an external event would.

        The keys are ``role``, ``disk``, ``state``, ``peer_role``, ``peer_disk``, ``oos``, ``up`` and ``held``. ``held``
        is True or the PID of the process that has the device open. ``fencing`` is whether that policy is set,
        ``handler`` is its line (None if the file cannot be parsed), and ``suspended`` lists DRBD's reasons for that.
        """
        self._write_state({**json.loads(self._state.read_text()), **changes})

    @property
    def role(self) -> str:
        return str(json.loads(self._state.read_text())["role"])

    @property
    def calls(self) -> list[str]:
        """The drbdadm commands that have been run."""
        lines = self._calls.read_text().splitlines() if self._calls.exists() else []
        return [line for line in lines if not line.startswith(("status", "show", "dump"))]

    def run_drbdadm(self, *argv: str) -> tuple[int, str]:
        """Run drbdadm, and return its exit status and output."""
        result = subprocess.run(
            [self.kernel.program_path("drbdadm"), *argv], stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
            check=False,
        )  # fmt: skip
        return result.returncode, result.stdout

    def _write_state(self, state: dict[str, Any]) -> None:
        self._state.write_text(json.dumps(state))
        device_lines = STATES_8.format(io="s" if state["suspended"] else "r", **state) if state["up"] else ""
        self._proc.write_text(PROC_9 if self.version == 9 else PROC_8 + device_lines)
