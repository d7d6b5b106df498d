"""Test that every kind of resource is fully registered, and that generic code does not name any of them."""

import re
from functools import cache
from pathlib import Path

import pytest

import hasys
from hasys.api.schema.kinds import KINDS, RESOURCES
from hasys.resources.registry import load_implementation
from hasys.v1 import objects_pb2 as pb

ROOT = Path(hasys.__file__).parent
HINT = "see 'Adding a kind of resource' in docs/development/README.md"

NOT_GENERIC = (
    "workflows/new_services/",
    "features/protect/workflow/service_manifest.py",
    "features/migration/importing/",
    "features/migration/adoption/",
    "lab/",
    "node/standalone/",
)
"""The code that writes manifests or translates them to systemd units, and may therefore name any kind."""
ALLOWED: dict[str, tuple[str, ...]] = {
    "VirtualIP": (
        # A proof sends its request to the address, and an added unit starts after it.
        "features/protect/checks.py", "features/protect/steps/proof/",
        "features/protect/workflow/group_change/editor.py",
        # An address is unique in the cluster, is filtered by the guard, and is shown in the status of its group.
        "api/schema/virtual_ip_interfaces.py", "api/schema/resource_claims.py", "api/server/address_conflicts.py",
        "features/drills/sandbox/runner.py", "manager/cluster_state.py", "reconciler/guard/address_",
        "reconciler/groups/teardown.py",
        "reconciler/network/virtual_ip_index.py", "api/schema/offline_validation.py",
        # A recovery checks that no other machine answers for an address.
        "node/recovery/addresses.py", "cli/commands/recover/observation.py",
        # An address must not be saved in a network profile.
        "node/doctor/network_configuration.py",
        # The clients' connections to an address are held and reset, and its BGP daemon is checked.
        "node/doctor/bgp.py", "reconciler/network/connection_holds.py", "reconciler/connection_sync/service.py",
        "resources/spec_defaults.py", "store/indexed_objects.py",
        "store/leader/group_status.py", "conversion/placement_input.py", "store/transaction.py",
        # Farms, monitors, sites and three other kinds refer to addresses.
        "api/schema/farm_expansion.py", "observation/groups.py",
        "reconciler/network/farm_lookup.py", "api/schema/monitor_validation.py",
        "monitors/", "cli/commands/site_checklist.py", "modules/site_addresses.py", "api/schema/kinds/dns_name.py",
        "reconciler/kinds/dns_name.py", "api/schema/kinds/load_balancer.py", "api/schema/kinds/netbios_name.py",
        # A pooler and a database listen on the addresses of their group.
        "reconciler/kinds/pooler.py", "reconciler/replicas/postgresql/manager.py",
        "workflows/postgresql/pooler.py",
        # The nodes of a protected web manager redirect to its address.
        "workflows/manager_protection.py",
        # A restore adapts the addresses to new servers, and does not delay their start.
        "features/backups/steps/bare_restore/adaptation.py", "features/backups/agent/restores/gate.py",
        # 'hasys config set' replaces an address.
        "workflows/group_settings/address",
        # 'hasys init' offers a first address.
        "cli/init_prompts.py",
        # A node that joins a group needs an interface for the address.
        "workflows/membership/group_nodes.py",
        "features/protect/commands/proposal.py", "features/protect/workflow/unprotect.py",
        # A module's upgrade replaces the addresses of the remote sites.
        "workflows/installation/upgrade.py",
        # The loss of an address's link runs the fault script of a Command.
        "reconciler/groups/role_follower.py",
    ),
    # A Command with a standby script also acts on the nodes that do not run its group.
    "Command": (
        "reconciler/groups/role_follower.py", "resources/role_scripts.py",
        "api/schema/farm_expansion.py", "node/supervision/shutdown_demotion.py",
        # The two-node policy safe does not suit a standby script that starts a replica.
        "api/schema/quorum_mode_restrictions.py", "api/server/policy_change_requests.py", "cli/commands/member.py",
        # 'hasys protect' proposes a command that routes UDP replies.
        "features/protect/commands/proposal.py",
    ),
    # The agent unmounts a block device that is mounted on the wrong node.
    "SharedDisk": (
        "store/last_node.py",
        "reconciler/monitoring/standby_readiness.py", "reconciler/groups/teardown.py",
        "features/protect/commands/proposal.py", "features/protect/workflow/unprotect.py",
        "workflows/installation/rollback.py",
    ),
    # These three kinds have replicas, which have records, reports, checks and commands of their own.
    "ReplicatedVolume": (
        "cli/commands/replica_status.py",
        "features/protect/workflow/group_change/checks.py",
        "api/schema/monitor_validation.py", "api/server/replica_record_updates.py", "cli/commands/volume/",
        "monitors/agent_state_for_checks.py", "node/doctor/", "reconciler/monitoring/standby_readiness.py",
        "reconciler/groups/teardown.py", "reconciler/guard/standby_groups_sender.py",
        "conversion/placement_input.py",
        "workflows/volumes/", "workflows/replica_rebuild.py", "store/cluster_policy.py",
        "node/volumes/", "reconciler/monitoring/volume_metrics.py",
        "features/protect/commands/proposal.py", "features/protect/workflow/unprotect.py",
        "workflows/installation/rollback.py",
    ),
    "PostgreSQL": (
        "cli/commands/replica_status.py",
        # Databases and directories are backed up with different tools.
        "features/backups/workflow/data/", "features/backups/steps/setup/", "features/backups/commands/backup_offer.py",
        "features/protect/steps/preparation/survey.py", "features/protect/steps/proof/monitor.py",
        "features/protect/workflow/preparation.py",
        "features/protect/workflow/group_change/", "workflows/group_settings/layout.py",
        "api/schema/postgresql_", "cli/commands/postgresql/", "store/leader/database_status.py",
        "workflows/postgresql/",
        "api/schema/kinds/pooler.py", "node/recovery/database_override.py",
        "api/server/differences_service.py", "api/server/shared_config_differences.py",
        "api/schema/quorum_mode_restrictions.py", "api/server/replica_record_updates.py",
        "cli/commands/what_if.py", "cli/output/site_takeover_forecast.py", "cli/output/lost_node_state_masking.py",
        "features/drills/agent/backups.py",
        "node/doctor/", "features/protect/checks.py", "api/server/major_version_updates.py",
        "features/drills/agent/coordinator.py", "reconciler/replicas/",
        "store/leader/group_status.py", "workflows/membership/node_preparation.py",
        "workflows/replica_rebuild.py",
        "conversion/placement_input.py",
        "features/protect/commands/proposal.py", "features/protect/workflow/protect.py",
        "features/protect/workflow/unprotect.py",
        "workflows/installation/rollback.py", "workflows/installation/upgrade.py",
        # A restore returns a database and the directories to the same time.
        "features/backups/agent/restores/gate.py", "features/backups/agent/restores/stamps.py",
        "features/backups/workflow/restores/",
    ),
    "ReplicatedDirectory": (
        "cli/commands/replica_status.py",
        "features/backups/workflow/data/", "features/backups/commands/backup_offer.py",
        "features/backups/agent/backups/host.py",
        "features/protect/steps/proof/risky_settings.py", "features/protect/workflow/group_change/",
        "workflows/group_settings/layout.py",
        "api/schema/config_file_start_order.py",
        "api/schema/quorum_mode_restrictions.py", "cli/commands/directory.py",
        "directories/", "reconciler/host/package_upgrades.py",
        "node/doctor/", "features/drills/agent/coordinator.py", "reconciler/replicas/",
        "store/leader/directory_replica_status.py", "store/leader/group_status.py",
        "conversion/placement_input.py",
        "placement/replicated_data/directories.py", "workflows/replica_rebuild.py",
        "features/protect/commands/proposal.py", "features/protect/workflow/protect.py",
        "features/protect/workflow/unprotect.py",
        "cli/commands/module/plan_summary.py", "workflows/installation/upgrade.py",
        # A restore replaces the files of directories.
        "features/backups/agent/restores/", "features/backups/restore/workspace.py",
        "features/backups/workflow/restores/planning.py",
        "features/backups/workflow/restores/execution.py", "node/restored_data.py",
    ),
    # A drill starts a systemd of its own for units, and a new server must not start them at boot.
    "SystemdUnit": (
        # The units of an application are proven, prepared on a Standby, added and removed.
        "features/protect/commands/later_proof.py", "features/protect/commands/proof.py", "features/protect/checks.py",
        "features/protect/steps/preparation/survey.py", "features/protect/steps/proof/monitor.py",
        "features/protect/workflow/group_change/", "workflows/group_settings/layout.py",
        "resources/application/kind_registration.py",
        "features/drills/agent/coordinator.py", "workflows/membership/node_preparation.py",
        "features/protect/commands/proposal.py", "features/protect/workflow/protect.py",
        "features/protect/workflow/unprotect.py",
        "resources/orphan_cleanup.py",
        # The web manager's group is recognized by its unit.
        "workflows/manager_protection.py",
        # A restore prepares the units on new servers.
        "features/backups/steps/bare_restore/provisioning.py",
        # Packages stop and start units.
        "reconciler/host/package_upgrades.py", "reconciler/groups/supervision.py",
        "workflows/installation/rollback.py",
        # SELinux and AppArmor confine the program of a unit.
        "node/doctor/confined_services.py",
    ),
    # A failed installation of a module keeps a service that is still starting, and its program may be confined.
    "Application": ("workflows/installation/rollback.py", "node/doctor/confined_services.py"),
    "Database": ("workflows/installation/rollback.py",),
    # An edit on a node is saved to the store.
    "ConfigFile": (
        "features/protect/steps/proof/risky_settings.py", "features/protect/workflow/group_change/",
        "workflows/group_settings/layout.py",
        "api/schema/config_file_start_order.py",
        "api/server/config_file_edits.py", "workflows/installation/upgrade.py",
        "features/protect/commands/proposal.py",
        # A restore brings back the saved content, and never adapts it to new servers.
        "features/backups/steps/bare_restore/adaptation.py", "features/backups/steps/kit/steps.py",
    ),
    # A replicated directory must know whether NFS exports it.
    "Share": ("reconciler/replicas/",),
    # The agent supplies the health checks of servers, and the addresses of a name.
    "LoadBalancer": ("monitors/load_balancer_checks.py",),
    "DnsName": (
        "features/protect/workflow/group_change/editor.py",
        "cli/commands/site_checklist.py", "node/doctor/",
    ),
    "NetbiosName": ("node/doctor/",),
    "ScheduledJobs": (
        "features/protect/workflow/", "features/protect/commands/", "workflows/manifests/deletion_warnings.py",
        # A backup holds the definitions of the jobs.
        "features/backups/steps/kit/group_setup.py", "features/backups/steps/kit/repair.py",
    ),
    # A database admits its pooler's nodes, and the agent tells the pooler where the primary is.
    "Pooler": (
        "features/protect/workflow/group_change/checks.py",
        "reconciler/replicas/postgresql/manager.py",
        "workflows/postgresql/pooler.py",
    ),
    # An OCF agent has the same name.
    "Delay": ("api/schema/kinds/ocf_resource.py",),
    # The library of the OCF API reads the spec.
    "OcfResource": (
        "features/protect/workflow/group_change/checks.py",
        "ocf/", "store/last_node.py",
        "api/client/__init__.py",
        "api/server/ocf_agents.py",
        "workflows/installation/rollback.py",
        "workflows/manifests/ocf_check.py",
        "node/doctor/ocf.py",
        # A promotable resource has an instance on each node, with a record and reports of its own.
        "resources/ocf_promotable/", "reconciler/replicas/ocf_promotable.py",
        "api/schema/quorum_mode_restrictions.py", "api/server/promotion_updates.py",
        "store/leader/group_status.py",
        "conversion/placement_input.py", "cli/output/lost_node_state_masking.py",
    ),
}  # fmt: skip
"""For each kind, the prefixes of the other paths that may name it, because they implement one feature."""


@cache
def _sources() -> dict[str, str]:
    files = (file for file in sorted(ROOT.rglob("*.py")) if "_pb2" not in file.name)
    return {str(file.relative_to(ROOT)): file.read_text("utf-8") for file in files}


def _files_that_name(kind: str) -> list[str]:
    """Return the files that name the kind, apart from its description, its implementation and ``NOT_GENERIC``."""
    field, message = RESOURCES[kind].field, RESOURCES[kind].message.__name__
    mention = re.compile(
        rf'"{kind}"'  # the name
        rf"|\b(pb|objects|objects_pb2)\.({message}|{kind}Spec)\b"  # the message types
        rf'|\b(obj|object|item)\.({field}\b|HasField\("{field}"\))'  # the field of the envelope
        rf'|\.{field}\.(metadata|spec|status)\b|"kind"\) == "{field}"'
    )
    package = load_implementation(field).create_driver.__module__.split(".")[2]
    own = (
        f"api/schema/kinds/{field}.py",
        f"reconciler/kinds/{field}.py",
        f"resources/{package}.py",
        f"resources/{package}/",
        *NOT_GENERIC,
    )
    candidates = {file: text for file, text in _sources().items() if kind in text or field in text or message in text}
    return [file for file, text in candidates.items() if not file.startswith(own) and mention.search(text)]


@pytest.mark.parametrize("kind", RESOURCES)
def test_generic_code_does_not_name_kind(kind: str) -> None:
    files, allowed = _files_that_name(kind), ALLOWED.get(kind, ())
    assert [file for file in files if not file.startswith(allowed)] == [], f"read the kind's description; {HINT}"
    assert [path for path in allowed if not any(file.startswith(path) for file in files)] == [], "remove from ALLOWED"


def test_every_field_of_envelope_is_a_registered_kind() -> None:
    fields = {field.name: field.message_type for field in pb.Object.DESCRIPTOR.fields}
    assert {kind.field: kind.message.DESCRIPTOR for kind in KINDS.values()} == fields, HINT


def test_every_resource_kind_has_an_implementation() -> None:
    assert {name: load_implementation(kind.field).kind for name, kind in RESOURCES.items()} == RESOURCES, HINT


@pytest.mark.parametrize("kind", sorted(RESOURCES.keys() - {"VirtualIP", "PostgreSQL"}))
def test_web_page_can_derive_name_of_kind_from_its_field(kind: str) -> None:
    """``toKindName`` in web/src/state/objects.ts knows the two exceptions."""
    assert RESOURCES[kind].field.title().replace("_", "") == kind


def test_no_two_kinds_share_a_spelling() -> None:
    spellings = [word for kind in KINDS.values() for word in (kind.name.lower(), kind.plural, *kind.aliases)]
    assert len(spellings) == len(set(spellings))
