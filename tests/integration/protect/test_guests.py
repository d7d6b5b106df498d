"""Test the inspection of a guest and the move of its files, on real files and with a stand-in for libvirt."""

import errno
import itertools
import os
import sys
from contextlib import suppress
from pathlib import Path

import pytest

from hasys.features.protect.steps.guests import hardware, libvirt, relocation
from hasys.features.protect.steps.guests.inspection import inspect_guest
from hasys.model.errors import Refused
from hasys.model.guests import GuestMove, HostReport
from hasys.util.commands import CommandError

DEFINITION = """<domain type='kvm' xmlns:qemu='http://libvirt.org/schemas/domain/qemu/1.0'>
  <name>{name}</name><uuid>1234</uuid><memory unit='KiB'>1024</memory>
  <metadata><osinfo:os xmlns:osinfo="http://libosinfo.org/xmlns/libvirt/domain/1.0" id="win"/></metadata>
  <os><type arch='x86_64' machine='pc-q35-7.2'>hvm</type><nvram>{base}/nvram/vars.fd</nvram></os>
  <cpu mode='host-passthrough'><topology sockets='1' cores='2' threads='1'/><cache mode='passthrough'/></cpu>
  <devices>
    <disk type='file' device='disk'><driver cache='unsafe'/><source file='{base}/images/고객 db.img'/></disk>
    <disk type='volume' device='disk'><source pool='second' volume='고객 db.img'/><target dev='vdb'/></disk>
    <disk type='file' device='cdrom'><source file='{base}/images/install.iso'/><readonly/></disk>
    <disk type='file' device='cdrom'><readonly/></disk>
    <interface type='bridge'><source bridge='br0'/></interface>
    <graphics type='vnc' passwd='secret'/>{devices}
  </devices>
</domain>"""
FILES = {"images/고객 db.img": "system" * 2000, "second/고객 db.img": "data", "nvram/vars.fd": "variables"}


class Host:
    """The files of a guest, and the answers of libvirt."""

    def __init__(self, base: Path, monkeypatch: pytest.MonkeyPatch, devices: str = "") -> None:
        self.base, self.is_running, self.answers = base, True, {"snapshot-list": ""}
        for name, text in {**FILES, "images/install.iso": "installer"}.items():
            (base / name).parent.mkdir(parents=True, exist_ok=True)
            (base / name).write_text(text)
        self.live = ""
        """The definition of the running guest, if it differs."""
        self.guests = {"erp": DEFINITION.format(name="erp", base=base, devices=devices)}
        monkeypatch.setattr(libvirt, "virsh", self.virsh)
        monkeypatch.setattr(libvirt, "ask", self.ask)

    def virsh(self, command, *arguments, stdin="", timeout=0):
        match command:
            case "domstate":
                return "running" if self.is_running else "shut off"
            case "dumpxml":
                is_live = "--inactive" not in arguments
                return self.live if is_live and self.live else self.guests[arguments[-1]]
            case "list":
                return "\n".join(self.guests) if self.is_running or arguments[1:] else ""
            case "vol-path":
                return f"{self.base}/{arguments[1]}/{arguments[3]}"
            case "define":
                self.guests["erp"] = stdin
                return ""
        if command not in self.answers:
            raise CommandError("no such command", [command])
        return self.answers[command]

    def ask(self, *arguments, **options):
        with suppress(CommandError):
            return self.virsh(*arguments, **options)

    def plan(self) -> GuestMove:
        guest = inspect_guest("erp")
        assert guest.findings.obstacles == ()
        return GuestMove("erp", "n1", guest.needs.folder, "", tuple(guest.files), tuple(guest.edits))

    def protect(self, move: GuestMove) -> None:
        relocation.stage(move, "n1")
        self.is_running = False
        relocation.move_in(move, "n1")

    def seen_by_guest(self) -> list[str]:
        return [Path(file.location).read_text() for file in relocation.list_files(libvirt.read_definition("erp"))]

    def files(self) -> dict[str, str]:
        return {str(path.relative_to(self.base)): path.read_text() for path in self.base.rglob("*") if path.is_file()}


@pytest.fixture(params=["one file system", "several file systems"])
def file_systems(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_):
        raise OSError(errno.EXDEV, "cross-device link")

    if request.param != "one file system":
        monkeypatch.setattr(os, "link", refuse)


@pytest.mark.usefixtures("file_systems")
def test_files_move_into_the_directory_and_back_with_later_writes(tmp_path, monkeypatch):
    host = Host(tmp_path, monkeypatch)
    seen, files, move = host.seen_by_guest(), host.files(), host.plan()
    host.protect(move)
    assert host.seen_by_guest() == seen
    assert [name for name in host.files() if not name.startswith("images/erp/")] == ["images/install.iso"]
    saved = tmp_path / "images/erp/erp.xml"
    assert all(text in saved.read_text() for text in ('passwd="secret"', "<osinfo:os", 'cache="writeback"'))
    assert saved.stat().st_mode & 0o077 == 0

    (tmp_path / "images/erp/vars.fd").write_text("newer")
    relocation.move_back(move, "n1")
    assert host.files() == {**files, "nvram/vars.fd": "newer"}
    assert libvirt.matches(libvirt.read_definition("erp"), move.edits)


def test_firmware_that_libvirt_chooses_at_each_boot_is_named_and_its_variables_move(tmp_path, monkeypatch):
    host, nvram = Host(tmp_path, monkeypatch), f"<nvram>{tmp_path}/nvram/vars.fd</nvram></os>"
    host.live = host.guests["erp"].replace(nvram, f"<loader>/code.fd</loader>{nvram}<features><smm/></features>")
    host.guests["erp"] = host.guests["erp"].replace(nvram, "</os><features/>").replace("<os>", "<os firmware='efi'>")
    files, move = host.files(), host.plan()
    host.protect(move)
    definition = libvirt.read_definition("erp")
    assert (definition.findtext("os/loader"), definition.find("os").attrib) == ("/code.fd", {})
    assert (Path(definition.findtext("os/nvram")).read_text(), len(definition.find("features"))) == ("variables", 1)
    relocation.move_back(move, "n1")
    assert (host.files(), libvirt.matches(libvirt.read_definition("erp"), move.edits)) == (files, True)


def test_directory_with_the_name_of_the_guest_is_taken_only_if_it_has_nothing_else(tmp_path, monkeypatch):
    host = Host(tmp_path, monkeypatch)
    host.protect(host.plan())
    host.is_running = True
    assert (host.plan().folder, host.plan().files) == (f"{tmp_path}/images/erp", ())
    (tmp_path / "images/erp/letter.odt").touch()
    assert host.plan().folder == f"{tmp_path}/images/erp/erp"


class Killed(BaseException):
    pass


@pytest.mark.usefixtures("file_systems")
@pytest.mark.parametrize("direction", ["in", "back"])
def test_guest_has_its_files_wherever_the_move_is_interrupted(tmp_path, monkeypatch, direction):
    monkeypatch.setattr(os, "fsync", lambda _: None)  # Only the process dies.
    for limit in range(200):
        host, lines = Host(tmp_path / str(limit), monkeypatch), itertools.count()
        seen, files, move = host.seen_by_guest(), host.files(), host.plan()
        if direction == "back":
            host.protect(move)

        def trace(frame, event, _, lines=lines, limit=limit):
            if frame.f_code.co_name not in ("stage", "move_in", "move_back", "_remove_duplicates"):
                return None
            if event == "line" and next(lines) == limit:
                raise Killed
            return trace

        previous = sys.gettrace()
        sys.settrace(trace)
        try:
            with suppress(Killed):
                relocation.move_back(move, "n1") if direction == "back" else host.protect(move)
        finally:
            sys.settrace(previous)
        assert host.seen_by_guest() == seen
        relocation.move_back(move, "n1")
        assert host.files() == files, limit
        if next(lines) <= limit:
            return
    pytest.fail("the move never ended")


def test_move_is_refused_if_the_guest_runs_or_has_changed(tmp_path, monkeypatch):
    host = Host(tmp_path, monkeypatch)
    files, move = host.files(), host.plan()
    relocation.stage(move, "n1")
    with pytest.raises(Refused, match="still running"):
        relocation.move_in(move, "n1")
    host.is_running, host.guests["erp"] = False, host.guests["erp"].replace("unsafe", "none")
    with pytest.raises(Refused, match="has changed"):
        relocation.move_in(move, "n1")
    relocation.move_back(move, "n1")
    assert (host.files(), "'none'" in host.guests["erp"]) == (files, True)


def test_undo_replaces_no_file_that_has_taken_an_old_name(tmp_path, monkeypatch):
    host = Host(tmp_path, monkeypatch)
    seen, move = host.seen_by_guest(), host.plan()
    host.protect(move)
    (tmp_path / "nvram/vars.fd").write_text("another guest's")
    relocation.move_back(move, "n1")
    assert (host.seen_by_guest(), host.files()["nvram/vars.fd"]) == (seen, "another guest's")


@pytest.mark.parametrize(
    ("devices", "expected"),
    [
        ("<hostdev type='usb'><source><vendor id='0x0529'/></source></hostdev>", "hostdev usb 0x0529"),
        ("<filesystem type='mount'><source dir='/srv/share'/></filesystem>", "filesystem mount /srv/share"),
        ("<tpm><backend type='passthrough'/></tpm>", "TPM of erp cannot move"),
        ("<disk type='block'><source dev='/dev/null'/><target dev='vdc'/></disk>", "virsh blockcopy erp vdc"),
        ("<disk type='file'><source file='/gone.iso'/><readonly/></disk>", "/gone.iso, which is not a file"),
        ("<disk><backingStore><source file='/base'/></backingStore><target dev='vdc'/></disk>", "blockpull erp vdc"),
    ],
)
def test_part_that_cannot_move_is_an_obstacle(tmp_path, monkeypatch, devices, expected):
    Host(tmp_path, monkeypatch, devices)
    (obstacle,) = inspect_guest("erp").findings.obstacles
    assert expected in obstacle


def test_other_guests_snapshots_nat_and_a_used_directory_are_obstacles(tmp_path, monkeypatch):
    host = Host(tmp_path, monkeypatch)
    host.guests = {"erp": host.guests["erp"].replace("br0", "virbr0"), "clone": host.guests["erp"]}
    host.answers["snapshot-list"] = "before-update"
    (tmp_path / "images/erp").mkdir()
    (tmp_path / "images/erp/notes.txt").touch()
    expected = ("guest clone uses", "has snapshots", "private network", "already has other files")
    obstacles = inspect_guest("erp").findings.obstacles
    assert all(text in line for text, line in zip(expected, obstacles, strict=True))


def test_directory_in_which_libvirt_keeps_the_definition_is_refused(tmp_path, monkeypatch):
    Host(tmp_path, monkeypatch)
    (tmp_path / "qemu").mkdir()
    (tmp_path / "qemu/erp.xml").touch()
    (obstacle,) = inspect_guest("erp", f"{tmp_path}/qemu").findings.obstacles
    assert "already has other files" in obstacle


def test_guest_under_selinux_gets_a_warning_with_the_label_of_its_directory(tmp_path, monkeypatch):
    host = Host(tmp_path, monkeypatch)
    host.live = host.guests["erp"].replace("</domain>", "<seclabel type='dynamic' model='selinux'/></domain>")
    (warning,) = inspect_guest("erp").findings.warnings
    assert f"{tmp_path}/images/erp only if that directory has the type svirt_image_t" in warning


@pytest.mark.parametrize("baseline", ["<cpu mode='custom'><model>Broadwell</model></cpu>", None])
def test_different_processors_get_a_common_model_or_a_reboot(tmp_path, monkeypatch, baseline):
    host = Host(tmp_path, monkeypatch)
    host.answers["hypervisor-cpu-baseline"] = baseline
    guest, own = inspect_guest("erp"), HostReport(cpu="<cpu>new</cpu>")

    def adjust(other, migrates=True):
        return hardware.adjust_processor(guest.definition, guest.needs, own, {"n2": other}, migrates=migrates)

    assert adjust(own) == adjust(HostReport(cpu="<cpu>old</cpu>"), migrates=False) == hardware.Adjustment()
    result = adjust(HostReport(cpu="<cpu>old</cpu>"))
    if baseline:
        assert [part.tag for part in libvirt.parse(result.edits[0].after)] == ["model", "topology"]
    else:
        assert (result.edits, result.must_restart) == ((), True)


def test_machine_type_becomes_the_newest_that_all_hosts_have(tmp_path, monkeypatch):
    Host(tmp_path, monkeypatch)
    older = ("pc-q35-2.9", "pc-q35-2.12", "pc-i440fx-5.2", "q35")
    own, definition = HostReport(machine_types=(*older, "pc-q35-7.2")), libvirt.read_definition("erp")
    (edit,) = hardware.adjust_machine_type(definition, own, {"n2": HostReport(machine_types=older)}).edits
    assert 'machine="pc-q35-2.12"' in edit.after
    unrelated = HostReport(machine_types=("pc-q35-rhel9.2.0",))
    assert (
        "lacks the machine type"
        in hardware.adjust_machine_type(definition, own, {"n2": unrelated}).findings.obstacles[0]
    )
