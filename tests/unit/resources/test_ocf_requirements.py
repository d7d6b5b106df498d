"""Test what the comparison of nodes learns from an OcfResource."""

from hasys.resources.registry import implementation_of
from hasys.v1 import objects_pb2 as pb


def test_files_on_a_mount_of_the_filesystem_agent_are_not_expected_on_the_standby() -> None:
    spec = pb.OcfResourceSpec(agent="ocf:heartbeat:Filesystem", parameters={"directory": "/srv/shop/"})
    resource = pb.OcfResource(spec=spec)
    requirements = implementation_of(resource).requirements(resource)
    assert (requirements.managed_paths, requirements.shares_files) == (("/srv/shop",), True)


def test_link_of_the_symlink_agent_and_its_backup_are_not_expected_on_the_standby() -> None:
    parameters = {"link": "/etc/cron.d/shop", "target": "/srv/cron", "backup_suffix": ".off"}
    resource = pb.OcfResource(spec=pb.OcfResourceSpec(agent="ocf:heartbeat:symlink", parameters=parameters))
    requirements = implementation_of(resource).requirements(resource)
    assert requirements.managed_paths == ("/etc/cron.d/shop", "/etc/cron.d/shop.off")
