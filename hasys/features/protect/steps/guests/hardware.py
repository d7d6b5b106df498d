"""Choose a processor model and a machine type that all hosts of a guest support."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from xml.etree.ElementTree import Element

from hasys.features.protect.steps.guests import libvirt
from hasys.features.protect.steps.guests.inspection import HOST_CPU_MODES
from hasys.model.coded_messages import msg
from hasys.model.guests import Edit, GuestNeeds, HostReport
from hasys.model.service_protection import Findings

_VERSION_CHARACTERS = "0123456789."


@dataclass(frozen=True, slots=True)
class Adjustment:
    """The answer to one difference between the hosts."""

    edits: Sequence[Edit] = ()
    sentence: str = ""
    """Says what changes for the guest, and why."""
    findings: Findings = Findings()  # noqa: RUF009 - It is immutable.
    must_restart: bool = False
    """Whether the guest cannot take its memory to another host."""


def adjust_processor(
    definition: Element, needs: GuestNeeds, own: HostReport, others: Mapping[str, HostReport], *, migrates: bool
) -> Adjustment:
    """Give the guest a processor that it has on every host. One that boots at each move may take the host's."""
    cpu = definition.find("cpu")
    takes_host = cpu is not None and cpu.get("mode") in HOST_CPU_MODES
    if takes_host:
        different = [node for node, report in others.items() if migrates and report.cpu != own.cpu]
    else:  # libvirt also rejects models such as qemu64 that QEMU runs anywhere, and then does so on the guest's host.
        different = [node for node, report in others.items() if own.supports_cpu and not report.supports_cpu]
    if cpu is None or not different:
        return Adjustment()
    hypervisor = ("--virttype", needs.virtualization, "--arch", needs.architecture)
    offered = "\n".join(report.cpu for report in (own, *others.values()))
    baseline = libvirt.ask("hypervisor-cpu-baseline", "/dev/stdin", *hypervisor, "--migratable", stdin=offered)
    if baseline and all(report.cpu for report in (own, *others.values())):
        common = _with_layout_of(cpu, libvirt.parse(baseline))
        sentence = msg(
            "guest.processor_changes",
            "The processor of {node} differs, so the guest gets the model {model} with the features that all nodes "
            "have, instead of its own processor settings. Windows may ask for activation.",
            node=different[0],
            model=common.findtext("model", ""),
        )
        return Adjustment([Edit("cpu", libvirt.render(cpu), libvirt.render(common))], sentence)
    if takes_host:
        warning = msg(
            "guest.processors_unrelated",
            "the processor of {node} has no model in common with this one, so a planned move reboots the guest",
            node=different[0],
        )
        return Adjustment(findings=Findings(warnings=(warning,)), must_restart=True)
    problem = msg(
        "guest.processor_unsupported",
        "{node} cannot provide the guest's processor model; set <cpu mode='host-model'/> with 'virsh edit'",
        node=different[0],
    )
    return Adjustment(findings=Findings((problem,)))


def _with_layout_of(cpu: Element, model: Element) -> Element:
    """Add the user's sockets and NUMA nodes to a model, and keep off what the user has turned off."""
    disabled = cpu.findall("feature[@policy='disable']")
    names = {feature.get("name") for feature in disabled}
    model[:] = [part for part in model if part.tag != "feature" or part.get("name") not in names]
    model.extend((*disabled, *cpu.findall("topology"), *cpu.findall("numa")))
    return model


def adjust_machine_type(definition: Element, own: HostReport, others: Mapping[str, HostReport]) -> Adjustment:
    """Give the guest the newest version of its machine type that all hosts have, if one of them lacks its own."""
    (element,) = definition.findall("os/type")
    current = element.get("machine", "")
    if not (lacking := [node for node, report in others.items() if current not in report.machine_types]):
        return Adjustment()
    family = current.rstrip(_VERSION_CHARACTERS)
    common = set(own.machine_types).intersection(*(report.machine_types for report in others.values()))
    if not (related := [name for name in common if name != family and name.rstrip(_VERSION_CHARACTERS) == family]):
        problem = msg(
            "guest.machine_type_missing",
            "QEMU on {node} lacks the machine type {type}; install the same version of QEMU on all nodes",
            node=lacking[0],
            type=current,
        )
        return Adjustment(findings=Findings((problem,)))
    newest = max(related, key=lambda name: [int(number) for number in re.findall(r"\d+", name)])
    replacement = libvirt.parse(before := libvirt.render(element))
    replacement.set("machine", newest)
    sentence = msg(
        "guest.machine_type_changes",
        "QEMU on {node} lacks the machine type {type}, so the guest gets {new}.",
        node=lacking[0], type=current, new=newest,
    )  # fmt: skip
    return Adjustment([Edit("os/type", before, libvirt.render(replacement))], sentence)
