"""Recognize a virtual machine or a cloud instance by the names that its firmware reports."""

from pathlib import Path

from hasys.linux.procfs import read_value

FIRMWARE = Path("/sys/class/dmi/id")
_PLATFORMS = {
    "VMware": "VMware", "Virtual Machine": "Hyper-V", "Nutanix": "Nutanix AHV", "OpenStack": "OpenStack",
    "oVirt": "oVirt", "RHEV": "oVirt", "KubeVirt": "KubeVirt", "KVM": "KVM", "QEMU": "KVM", "Bochs": "KVM",
    "Xen": "Xen", "VirtualBox": "VirtualBox", "Parallels": "Parallels", "BHYVE": "bhyve",
    "Cloud Hypervisor": "Cloud Hypervisor", "Amazon EC2": "Amazon EC2",
    "Google Compute Engine": "Google Compute Engine", "Alibaba Cloud": "Alibaba Cloud",
    "Tencent Cloud": "Tencent Cloud", "DigitalOcean": "DigitalOcean", "Linode": "Linode", "Vultr": "Vultr",
}  # fmt: skip
"""The name of each hypervisor or cloud, by a part of the vendor or the product that its firmware reports."""


def find_virtual_platform() -> str:
    """Return the name of the hypervisor or the cloud that runs this machine, or "" if none is recognized."""
    vendor, product = (read_value(FIRMWARE / name) for name in ("sys_vendor", "product_name"))
    return next((name for part, name in _PLATFORMS.items() if part in vendor or part in product), "")


def find_hypervisor() -> str:
    """Like :func:`find_virtual_platform`, but "" on a bare-metal EC2 instance, which has only virtual devices."""
    return "" if ".metal" in read_value(FIRMWARE / "product_name") else find_virtual_platform()
