"""Tests for finding the resources that may be active on only one node, in manifests and in the kernel's process
data.
"""

from hasys.lab.cluster import address_manifest, application_manifest, group_manifest
from tests.support.lab.exclusive_resources import UNIT, Disk, Program, exclusive_resources_of
from tests.support.lab.instrumented import disk_manifest

UNIT_MANIFEST = "---\nkind: SystemdUnit\nmetadata: {name: web-unit, group: web}\nspec: {unit: shop.service}\n"


def program_in(manifest: str) -> Program:
    (program,) = exclusive_resources_of(manifest)
    assert isinstance(program, Program)
    return program


def test_only_disks_and_programs_are_tracked() -> None:
    manifest = group_manifest() + address_manifest("10.77.0.100/24") + disk_manifest("/dev/loop7", "/srv")
    assert list(exclusive_resources_of(manifest)) == [Disk("/dev/loop7")]
    names = [
        str(resource) for resource in exclusive_resources_of(manifest + application_manifest(["nginx"]) + UNIT_MANIFEST)
    ]
    assert names == ["disk /dev/loop7", "program web/web-app", "program web/web-unit"]


def test_program_is_identified_by_environment_after_exec() -> None:
    program = program_in(application_manifest(["sh", "-c", "exec sleep 9"]))
    assert program.matches(b"PATH=/bin\0HASYS_GROUP=web\0HASYS_RESOURCE=web-app\0", b"sleep\0009\0")
    assert not program.matches(b"HASYS_GROUP=web\0HASYS_RESOURCE=web-app-2\0", b"sleep\0009\0")
    assert not program.matches(b"HASYS_GROUP=shop\0HASYS_RESOURCE=web-app\0", b"sleep\0009\0")


def test_program_that_overwrote_its_environment_is_identified_by_command_line() -> None:
    program = program_in(application_manifest(["nginx", "-c", "/srv/nginx.conf"]))
    assert program.matches(b"", b"nginx: master process nginx -c /srv/nginx.conf\0")
    assert not program.matches(b"", b"nginx: master process nginx -c /etc/nginx.conf\0")


def test_systemd_service_is_identified_by_lab_variable() -> None:
    program = program_in(UNIT_MANIFEST)
    assert program.matches(f"LANG=C\0{UNIT}=shop.service\0".encode(), b"shop\0")
    assert not program.matches(f"{UNIT}=other.service\0".encode(), b"shop\0")
