"""Test the decisions of the kvm module's scripts against a stand-in for virsh, above all when memory may be resumed."""

import subprocess
from pathlib import Path

import pytest

from hasys.api.schema.manifest import load
from hasys.modules import templates
from hasys.modules.builtin import builtin_modules

VIRSH = r"""#!/bin/sh
cd "$(dirname "$0")"
host=here
[ "$1" != -c ] || { host=there; shift 2; }
[ "$1" != -q ] || shift
echo "$1" >>calls
[ ! -e "fail-$1-$host" ] || { echo "error: $1 went wrong" >&2; exit 1; }
case $1 in
  domstate) if [ "$2" = --reason ]; then cat reason; else cat state; fi ;;
  dumpxml) echo "<memory unit='KiB'>1024</memory><type arch='x86_64' machine='pc-1'>hvm</type>"; cat cpu ;;
  domblklist) printf ' file   disk    vda   %s\n file   cdrom   sda   /media/install.iso\n' "$(cat disk)" ;;
  capabilities) cat "capabilities-$host" ;;
  migrate) echo paused >state ;;
  save) echo memory >"$3"; echo 'shut off' >state ;;
  resume) [ "$(cat state)" = paused ] && [ -z "$(find .. -name '*.token')" ] && echo running >state ;;
  restore) [ -z "$(find .. -name '*.token')" ] && echo running >state ;;
  start) echo running >state ;;
  destroy) echo 'shut off' >state ;;
esac
"""
CAPABILITIES = "<host>\n<model>one</model>\n<feature name='avx'/>\n</cpu>\n<machine>pc-1</machine>\n"


class Host:
    """A directory with a guest's files, and a virsh that plays both the old and the new node."""

    def __init__(self, base: Path, **answers: str) -> None:
        self.stub, self.directory = base / "bin", base.resolve() / "machines"
        self.stub.mkdir()
        self.directory.mkdir()
        self.disk = self.directory / "disk one.img"
        self.disk.write_text("data")
        (self.directory / "stand-in.xml").write_text("<domain/>")
        self.set(virsh=VIRSH, state="running", reason="running (booted)", cpu="", disk=str(self.disk))
        self.set(capabilities_here=CAPABILITIES, capabilities_there=CAPABILITIES)
        (self.stub / "virsh").chmod(0o755)
        values = {"domain": "stand-in", "address": "192.0.2.9/24", "folder": "/srv/vm", "data": "directory"}
        values["write-mode"] = "WriteThrough"
        manifest = templates.render_manifest(builtin_modules()["kvm"], values | {"move": "live"} | answers, "vm", ["a"])
        (self._spec,) = (o.application.spec for o in load([("kvm", manifest)]).objects if o.HasField("application"))

    def set(self, **files: str) -> None:
        for name, text in files.items():
            (self.stub / name.replace("_", "-")).write_text(text)

    def send(self, **environment: str) -> tuple[int, str]:
        variables = {"EPOCH": "8", "DESTINATION": "n2", "SOCKET": "/nonexistent", **environment}
        return self._run(list(self._spec.migration.send), {f"HASYS_MIGRATION_{k}": v for k, v in variables.items()})

    def start(self, epoch: int = 8) -> tuple[int, str]:
        return self._run(list(self._spec.start.command), {"HASYS_EPOCH": str(epoch)})

    def actions(self) -> list[str]:
        """Return the calls of the last script that changed the guest."""
        calls = (self.stub / "calls").read_text().split()
        return [call for call in calls if call in ("migrate", "save", "resume", "restore", "start", "destroy")]

    def leftovers(self) -> list[Path]:
        return list(self.directory.glob(".*"))

    def _run(self, command: list[str], environment: dict[str, str]) -> tuple[int, str]:
        self.set(calls="")
        result = subprocess.run(
            [str(self.directory) if word == "/srv/vm" else word for word in command],
            env={"PATH": f"{self.stub}:/usr/bin:/bin", "HASYS_KVM_STATE_DIR": str(self.stub), **environment},
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=60,
            check=False,
        )
        return result.returncode, result.stdout.strip().rpartition("\n")[2]


@pytest.mark.parametrize("is_supported", [True, False])
def test_named_processor_model_is_saved_for_a_different_host_that_supports_it(
    tmp_path: Path, is_supported: bool
) -> None:
    host = Host(tmp_path, move="save")
    host.set(cpu="<cpu mode='custom'>", capabilities_there=CAPABILITIES.replace("avx", "sse"))
    if not is_supported:
        host.set(fail_hypervisor_cpu_compare_there="")
    host.send()
    assert host.actions() == ["save"] * is_supported


def test_migrated_guest_is_resumed_only_once(tmp_path: Path) -> None:
    host = Host(tmp_path)
    assert host.send() == (0, "the guest was migrated live")
    assert (host.start()[0], host.actions(), host.leftovers()) == (0, ["resume"], [])
    host.set(state="paused")
    assert (host.start()[0], host.actions()) == (0, ["destroy", "start"])


def test_migrated_guest_is_not_resumed_in_another_epoch(tmp_path: Path) -> None:
    host = Host(tmp_path)
    host.send()
    assert (host.start(epoch=9)[0], host.actions()) == (1, ["destroy"])
    assert (host.start(epoch=9)[0], host.actions()) == (0, ["start"])


def test_guest_is_resumed_if_virsh_reports_an_error_after_it_has_left(tmp_path: Path) -> None:
    host = Host(tmp_path)
    host.set(fail_migrate_here="", reason="shut off (migrated)")
    assert host.send() == (0, "the guest was migrated live")


@pytest.mark.parametrize(("is_changed", "actions"), [(False, ["restore"]), (True, [])])
def test_saved_memory_is_restored_after_a_rollback_unless_the_disk_has_changed(
    tmp_path: Path, is_changed: bool, actions: list[str]
) -> None:
    host = Host(tmp_path, move="save")
    assert (host.send()[0], host.actions()) == (0, ["save"])
    if is_changed:
        host.disk.write_text("other data")
    assert (host.start(epoch=9)[0], host.actions(), host.leftovers()) == (int(is_changed), actions, [])


@pytest.mark.parametrize(
    ("answers", "files", "cause"),
    [
        ({}, {"fail_migrate_here": ""}, "migrate went wrong"),
        ({}, {"state": "paused"}, "the guest is paused"),
        ({"data": "disk", "device": "/dev/sdb"}, {}, "needs a replicated directory"),
    ],
)
def test_memory_is_saved_if_live_migration_is_impossible(
    tmp_path: Path, answers: dict[str, str], files: dict[str, str], cause: str
) -> None:
    host = Host(tmp_path, **answers)
    host.set(**files)
    status, message = host.send()
    assert (status, cause in message) == (1, True)
    assert (host.start()[0], host.actions(), host.leftovers()) == (0, ["restore"], [])


@pytest.mark.parametrize(
    ("files", "cause"),
    [
        ({"disk": "/etc/passwd"}, "is not a file in"),
        ({"fail_capabilities_there": ""}, "libvirt on n2 is unreachable"),
        ({"capabilities_there": CAPABILITIES.replace("avx", "sse")}, "n2 has a different processor"),
        ({"capabilities_there": CAPABILITIES.replace("pc-1", "pc-0")}, "lacks the machine type pc-1"),
        ({"cpu": "<cpu mode='host-passthrough'/>", "capabilities_there": "<host>\n<model>x"}, "the host's processor"),
        ({"fail_save_here": ""}, "save went wrong"),
    ],
)
def test_guest_is_left_to_shut_down_if_its_memory_might_not_be_usable(
    tmp_path: Path, files: dict[str, str], cause: str
) -> None:
    host = Host(tmp_path)
    host.set(fail_migrate_here="", **files)
    status, message = host.send()
    assert (status, host.leftovers(), (host.stub / "state").read_text()) == (1, [], "running")
    assert message.startswith("the guest shuts down")
    assert cause in message


def test_guest_is_left_to_shut_down_without_a_tunnel(tmp_path: Path) -> None:
    host = Host(tmp_path)
    assert host.send(ERROR="no route") == (1, "the guest shuts down and boots, because no route")
    assert not host.actions()


TPM = "<uuid>some</uuid><tpm model='tpm-crb'>\n<backend type='emulator' version='2.0'/>\n</tpm>"


@pytest.mark.parametrize(
    ("xml", "tpm_directory", "refusal"),
    [
        ("<nvram template='/usr/VARS.fd'>/var/lib/libvirt/qemu/nvram/a.fd</nvram>", "", "UEFI variables"),
        ('<os firmware="efi"></os>', "", "UEFI variables"),
        ("<nvram>DIRECTORY/../a.fd</nvram>", "", "UEFI variables"),
        ("<nvram template='/usr/VARS.fd'>DIRECTORY/a.fd</nvram>", "", ""),
        ("<nvram type='file'>\n  <source file='DIRECTORY/a.fd'/>\n</nvram>", "", ""),
        ("<loader type='pflash' stateless='yes'>/usr/CODE.fd</loader>", "", ""),
        (TPM, "", "TPM"),
        (TPM, "/var/lib/libvirt/swtpm/other", "TPM"),
        (TPM.replace("emulator", "passthrough"), "/var/lib/libvirt/swtpm/some", "TPM"),
        (TPM + "<serial><source path='/dev/pts/1'/></serial>", "/var/lib/libvirt/swtpm/some", ""),
        (TPM.replace("/>", "><source type='dir' path='DIRECTORY/tpm'/></backend>"), "", ""),
        (TPM.replace("/>", "><source type='dir' path='/root/tpm'/></backend>"), "", "TPM"),
    ],
)
def test_guest_boots_only_if_its_firmware_state_moves_with_it(
    tmp_path: Path, xml: str, tpm_directory: str, refusal: str
) -> None:
    host = Host(tmp_path, **{"tpm-folder": tpm_directory})
    (host.directory / "stand-in.xml").write_text(xml.replace("DIRECTORY", str(host.directory)))
    status, message = host.start()
    assert (status, host.actions()) == ((1, []) if refusal else (0, ["start"]))
    assert refusal in message


def test_guest_with_tpm_is_saved_instead_of_migrated(tmp_path: Path) -> None:
    host = Host(tmp_path)
    host.set(cpu=TPM)
    assert ("has a TPM" in host.send()[1], host.actions()) == (True, ["save"])


def test_node_that_has_never_had_the_guest_says_why_it_rejects_the_definition(tmp_path: Path) -> None:
    host = Host(tmp_path)
    host.set(fail_define_here="", fail_dumpxml_here="")
    assert host.start() == (1, "error: define went wrong")


def test_invalid_definition_does_not_delete_the_tpm_state(tmp_path: Path) -> None:
    host = Host(tmp_path)
    host.set(cpu=TPM, fail_define_here="", virsh=VIRSH.replace('echo "$1" >>calls', 'echo "$*" >>calls'))
    assert host.start()[0] == 1
    assert "undefine stand-in --keep-nvram --keep-tpm" in (host.stub / "calls").read_text()
