"""Check whether this machine could run a guest of another one."""

import os
import shlex
import shutil
from collections.abc import Iterator
from pathlib import Path

import psutil

from hasys.features.protect.steps.guests import libvirt
from hasys.features.protect.steps.guests.obstacles import check_other_guests
from hasys.model.coded_messages import msg
from hasys.model.data_rate_and_size_units import format_bytes
from hasys.model.guests import GuestNeeds, HostReport
from hasys.model.service_protection import Findings
from hasys.util.files import nearest_existing


def check_host(needs: GuestNeeds) -> HostReport:
    """Return what this machine lacks, and its processor and machine types."""
    hypervisor = ("--virttype", needs.virtualization, "--arch", needs.architecture)
    if (capabilities := libvirt.ask("domcapabilities", *hypervisor, "--emulatorbin", needs.emulator)) is None:
        problem = msg(
            "guest.no_hypervisor",
            "libvirt cannot run guests of type {type} with {path}; install the same QEMU as on the guest's host, "
            "enable virtualization in the firmware, and check with 'virt-host-validate qemu'",
            type=needs.virtualization,
            path=needs.emulator,
        )
        return HostReport(Findings((problem,)))
    cpu = libvirt.parse(capabilities).find("cpu/mode[@name='host-model']")
    if cpu is not None:
        cpu.tag, cpu.attrib = "cpu", {"mode": "custom", "match": "exact"}
    machines = libvirt.parse(libvirt.virsh("capabilities")).findall(
        f"guest/arch[@name='{needs.architecture}']//machine"
    )
    compare = ("hypervisor-cpu-compare", "/dev/stdin", *hypervisor, "--error")
    return HostReport(
        Findings(
            (
                *_check_name(needs),
                *check_other_guests(needs.name, needs.folder),
                *_check_parts(needs),
                *_check_capacity(needs),
            )
        ),
        tuple(dict.fromkeys(machine.text or "" for machine in machines)),
        libvirt.render(cpu) if cpu is not None and len(cpu) else "",
        not needs.cpu or libvirt.ask(*compare, stdin=needs.cpu) is not None,
    )


def _check_name(needs: GuestNeeds) -> Iterator[str]:
    uuid, name = libvirt.ask("domuuid", "--domain", needs.name), libvirt.ask("domname", "--domain", needs.uuid)
    if uuid not in (None, needs.uuid) or name not in (None, needs.name) or needs.name in libvirt.list_guests():
        yield msg(
            "guest.name_taken",
            "another guest has the name or the UUID of {guest}, or a copy of it is running; stop the copy, or rename "
            "or undefine the other guest",
            guest=needs.name,
        )


def _check_parts(needs: GuestNeeds) -> Iterator[str]:
    for bridge in needs.bridges:
        if not os.path.exists(f"/sys/class/net/{bridge}"):
            yield msg(
                "guest.no_bridge",
                "the bridge or interface {name} is missing; create it under that name, on the same network",
                name=bridge,
            )
    started = (libvirt.ask("net-list", "--name", "--autostart") or "").split() if needs.networks else []
    for network in needs.networks:
        if network not in started:
            yield msg(
                "guest.no_network",
                "libvirt's network {name} does not run, or does not start at boot; define it as on the guest's host, "
                "and run: virsh net-autostart {word}; virsh net-start {word}",
                name=network,
                word=shlex.quote(network),
            )
    missing = [path for path in needs.firmware if not os.path.exists(path)]
    missing += [name for name in ("swtpm", "swtpm_setup") if needs.has_tpm and not shutil.which(name)]
    for path in missing:
        yield msg("guest.no_file", t"{path} is missing; install the package that has it on the guest's host")
    for command, names in (("secret-dumpxml", needs.secrets), ("nwfilter-dumpxml", needs.filters)):
        for name in names:
            if libvirt.ask(command, name) is None:
                yield msg(
                    "guest.no_object",
                    "libvirt lacks the secret or filter {name}; define it as on the guest's host, where '{command}' "
                    "prints it",
                    name=name,
                    command=shlex.join(["virsh", command, name]),
                )


def _check_capacity(needs: GuestNeeds) -> Iterator[str]:
    if needs.highest_cpu >= (os.cpu_count() or 1):
        yield msg(
            "guest.no_processor",
            "the guest is pinned to processor {number}, which does not exist here; change its cpuset with 'virsh edit'",
            number=needs.highest_cpu,
        )
    if needs.uses_huge_pages:
        if (available := _count_free_huge_bytes()) < needs.memory_bytes:
            yield msg(
                "guest.no_huge_pages",
                "the guest needs {size} of huge pages, and only {available} is free; reserve them as on its host",
                size=format_bytes(needs.memory_bytes),
                available=format_bytes(available),
            )
    elif (available := psutil.virtual_memory().available) < needs.memory_bytes:
        yield msg(
            "guest.no_memory",
            "the guest needs {size} of memory, and only {available} is available; stop other guests, or add memory",
            size=format_bytes(needs.memory_bytes),
            available=format_bytes(available),
        )
    if not (parent := Path(needs.folder).parent).is_dir():
        yield msg(
            "guest.no_parent",
            "{path} is missing; create it with the owner and mode that it has on the guest's host",
            path=str(parent),
        )
    elif shutil.disk_usage(nearest_existing(Path(needs.folder))).free < needs.disk_bytes:
        yield msg(
            "guest.no_space",
            "{path} needs {size} of free space for the guest's files; free it, or use --set folder=PATH",
            path=needs.folder,
            size=format_bytes(needs.disk_bytes),
        )


def _count_free_huge_bytes() -> int:
    pools = Path("/sys/kernel/mm/hugepages").glob("hugepages-*kB")
    return sum(int((pool / "free_hugepages").read_text()) * int(pool.name[10:-2]) * 1024 for pool in pools)
