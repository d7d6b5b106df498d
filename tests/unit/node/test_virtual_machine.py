"""Test the advice that ``hasys init`` gives on a virtual machine."""

from dataclasses import replace

import pytest

from hasys.linux.virtual_platform import find_hypervisor
from hasys.node.creation.init_validation import parse_member, plan_cluster
from hasys.node.creation.virtual_machine import RECOMMENDED, recommend_detection
from tests.support.messages import has_message

PLAN = plan_cluster("demo", [parse_member(f"n{i}=192.0.2.{i}", "Voter") for i in (1, 2, 3)], "default")


@pytest.mark.parametrize(
    ("vendor", "product", "name"),
    [
        ("VMware, Inc.", "VMware7,1", "VMware"),
        ("Microsoft Corporation", "Virtual Machine", "Hyper-V"),
        ("QEMU", "Standard PC (Q35 + ICH9, 2009)", "KVM"),
        ("Amazon EC2", "m5.metal", ""),
        ("Dell Inc.", "PowerEdge R650", ""),
    ],
)
def test_hypervisor_is_recognized_by_its_firmware(set_firmware, vendor, product, name):
    assert not find_hypervisor()
    set_firmware(vendor, product)
    assert find_hypervisor() == name
    assert has_message(recommend_detection(PLAN), "cli_init.virtual_machine") == bool(name)


@pytest.mark.parametrize(
    ("policy", "profile", "is_advised"),
    [("", "default", True), ("", "wan", True), ("gateway", "fast", True), ("gateway", "default", False),
     ("safe", "fast", False)],
)  # fmt: skip
def test_advice_is_given_for_short_detection_times_and_can_be_followed(set_firmware, policy, profile, is_advised):
    set_firmware("VMware, Inc.", "VMware7,1")
    plan = replace(PLAN, policy=policy, profile=profile)
    assert bool(recommend_detection(plan)) == is_advised
    assert not recommend_detection(plan.with_detection(RECOMMENDED))
