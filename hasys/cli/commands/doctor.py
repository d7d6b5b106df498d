"""The ``hasys doctor`` command, which checks this machine and a node's configuration and suggests fixes."""

import os
import shutil
from collections.abc import Iterable
from pathlib import Path

from rich.text import Text

from hasys.cli.feature_table import FILE_CHECKS, NODE_CHECKS
from hasys.cli.output.printing import print_json, print_renderables, print_table
from hasys.cli.output_translation import translate
from hasys.config import NodeConfig
from hasys.config.node_yaml_parser import load
from hasys.config.state.quarantine import Quarantine
from hasys.guard.state_file import PersistentState, StateFile, StateFileCorrupt
from hasys.model import key_generation
from hasys.model.coded_messages import msg
from hasys.model.errors import ConfigRefused, Refused
from hasys.node import paths as node_paths
from hasys.node.doctor import host_checks
from hasys.node.doctor.apparmor import check_apparmor
from hasys.node.doctor.arbiter import check_arbiter
from hasys.node.doctor.async_replica_free_space import check_batch_space
from hasys.node.doctor.audit_log import check_audit_log
from hasys.node.doctor.bgp import check_bgp
from hasys.node.doctor.ca_key import check_ca_key
from hasys.node.doctor.connectivity import check_connectivity
from hasys.node.doctor.directories import check_directory_support
from hasys.node.doctor.dns import check_dns_names
from hasys.node.doctor.fence_devices import check_fence_devices
from hasys.node.doctor.firewall import check_firewall
from hasys.node.doctor.host_checks import BAD, GOOD, WARN, Finding
from hasys.node.doctor.keepalived import check_keepalived_adoptions
from hasys.node.doctor.network_configuration import (
    check_network_managers,
    check_saved_rulesets,
    check_saved_virtual_ips,
)
from hasys.node.doctor.ocf import check_ocf_resources
from hasys.node.doctor.orderly_stop import check_orderly_stop
from hasys.node.doctor.policy_change import check_policy_change
from hasys.node.doctor.replication_port_lookup import replication_ports
from hasys.node.doctor.router import check_configured_router
from hasys.node.doctor.selinux import check_selinux
from hasys.node.doctor.shared_witness import check_shared_witness
from hasys.node.doctor.short_lease import check_short_lease
from hasys.node.doctor.uid_gid_consistency import check_file_owners
from hasys.node.doctor.volumes import check_volumes
from hasys.node.membership.machine_verification import load_local_members
from hasys.node.shared_witness.registry import Registry
from hasys.util.features import find_all

_STATE_LABELS = {GOOD: ("ok", "green"), WARN: ("warning", "yellow"), BAD: ("BAD", "bold red")}
_CHECK_LABELS = {"ways to others": "connectivity", "authority": "CA certificate"}
"""The names that users see for the checks whose names in JSON are not standard terms."""


def check_machine(path: Path | None, output: str) -> None:
    """Check this machine and a node's configuration. Raise ``Refused`` if a problem would keep hasys from working."""
    report_findings(list(run_checks(path or _local_config_path())), output)


def report_findings(findings: list[Finding], output: str) -> None:
    """Print the findings and their fixes. Raise ``Refused`` if one of them is bad."""
    if output == "json":
        print_json([{"check": f.check, "state": f.state, "found": f.detail, "mend": f.fix} for f in findings])
    else:
        rows: list[list[str | Text]] = [
            [_state_label(f), Text(_check_label(f.check)), Text(translate(f.detail))] for f in findings
        ]
        print_table(("", "CHECK", "FOUND"), rows)
        for finding in findings:
            if finding.fix:
                print_renderables(
                    [Text(f"{_state_label(finding)}: {_check_label(finding.check)}: {translate(finding.fix)}")]
                )
    failed = [f.check for f in findings if f.state == BAD]
    if failed:
        raise Refused(
            msg(
                "cli_doctor.checks_failed",
                "{count} of {total} checks failed: {names}",
                count=len(failed),
                total=len(findings),
                names=", ".join(_check_label(check, err=True) for check in failed),
            )
        )


def _check_label(check: str, *, err: bool = False) -> str:
    return translate(_CHECK_LABELS.get(check, check), err=err)


def _state_label(finding: Finding) -> Text:
    label, color = _STATE_LABELS[finding.state]
    return Text(translate(label), color)


def _local_config_path() -> Path | None:
    """Return the path of node.yaml if this machine is exactly one member, and None otherwise."""
    try:
        members = load_local_members(node_paths.CLUSTERS_DIR.glob("*/*/node.yaml"))
    except ConfigRefused:  # Reported when the user names the file.
        return None
    return members[0].path if len(members) == 1 else None


def _is_witness(path: Path | None) -> bool:
    """Return whether the member to check is known to be a witness, which needs no special kernel features."""
    try:
        return not load(path).me.runs_groups if path else bool(Registry().configs())
    except ConfigRefused:
        return False


def run_checks(path: Path | None) -> Iterable[Finding]:
    """Run all checks and yield their findings, those about the machine first."""
    yield host_checks.check_root()
    yield host_checks.check_python()
    yield host_checks.check_libraries()
    if not _is_witness(path):
        yield host_checks.check_kernel()
        yield host_checks.check_nftables()
        yield from check_saved_rulesets()
        yield host_checks.check_cgroups()
    yield host_checks.check_clock_synchronized()
    yield from check_network_managers()
    yield host_checks.check_nonlocal_bind()
    if path is None and (shared := list(check_shared_witness())):
        yield from shared
        for config in list(Registry().configs().values())[:1]:
            yield from _check_disk(config)
        return
    if path is None:
        yield Finding(
            WARN,
            "node settings",
            msg("cli_doctor.config_not_given", "not specified"),
            msg("cli_doctor.add_config", "add --config node.yaml to check a node's settings too"),
        )
        return
    try:
        config = load(path)
    except ConfigRefused as error:
        yield Finding(
            BAD,
            "node settings",
            str(error),
            msg(
                "cli_doctor.fix_config",
                "fix the file, or copy the directory that 'hasys init' wrote to this machine again",
            ),
        )
        return
    yield Finding(
        GOOD,
        "node settings",
        msg(
            "cli_doctor.config_summary",
            "{node} of {cluster}, {count} member{en_s}",
            node=config.name,
            cluster=config.cluster,
            count=len(config.members),
            en_s="s" * (len(config.members) != 1),
        ),
    )
    yield from _run_node_checks(config)


def _run_node_checks(config: NodeConfig) -> Iterable[Finding]:
    """Yield the findings of the checks that need the node's configuration."""
    if config.replaced_marker.exists():
        advice = msg("cli_doctor.erase_replaced", "erase this machine before you use it again")
        yield Finding(BAD, "node settings", key_generation.describe_replaced(config.name), advice)
    yield host_checks.check_certificate("node certificate", config.certificate)
    yield host_checks.check_certificate("authority", config.ca)
    if (ca_finding := check_ca_key(config)) is not None:
        yield ca_finding
    if config.etcd is not None:
        from hasys.node.doctor.etcd import check_etcd_latency, check_etcd_versions

        yield check_etcd_latency(config.etcd)
        if (version := check_etcd_versions(config.etcd)) is not None:
            yield version
    yield host_checks.check_node_addresses_present(config)
    yield host_checks.check_ports_available(config)
    replicates = has_directory_replica(config)
    if (firewall_finding := check_firewall(config.me, *replication_ports(config), members=config.members)) is not None:
        yield firewall_finding
    if config.me.runs_groups:
        yield check_directory_support(needed=replicates)
        if replicates and (owner_finding := check_file_owners(config)) is not None:
            yield owner_finding
        yield from _run_file_checks(config)
        yield from check_audit_log()
        yield from check_dns_names(config)
        yield from check_bgp(config)
        yield from check_fence_devices(config)
        yield from check_ocf_resources(config)
        yield from check_volumes(config)
        yield from check_keepalived_adoptions(config)
        yield from check_saved_virtual_ips(config)
        for check in find_all(NODE_CHECKS):
            yield from check(config)
        yield from _check_quarantine(config)
    yield from check_connectivity(config)
    yield from check_policy_change(config)
    yield from check_short_lease(config)
    yield from check_configured_router(config)
    if not config.auto_restart:
        yield host_checks.warn_about_auto_restart(config.name)
    if config.me.runs_groups:
        yield host_checks.check_watchdog(config.watchdog)
        yield from host_checks.check_guard_priority(config)
    yield from check_arbiter(config)
    if config.me.has_store:
        yield from _check_disk(config)


def _run_file_checks(config: NodeConfig) -> Iterable[Finding]:
    """Yield the findings about the groups' files, unless a frozen group would block every access to them."""
    try:
        state = StateFile(config.run_dir).load()
    except StateFileCorrupt:  # Only root can read the file.
        state = PersistentState()
    if frozen := state.frozen:
        yield Finding(
            WARN,
            msg("cli_doctor.group_files", "files of the groups"),
            msg(
                "cli_doctor.groups_frozen",
                "not checked while a group is frozen: {names}",
                names=", ".join(sorted(frozen)),
            ),
            msg("cli_doctor.groups_frozen_advice", "see 'hasys status' for the cause"),
        )
        return
    yield from check_selinux(config)
    yield from check_apparmor(config)
    for check in find_all(FILE_CHECKS):
        yield from check(config)
    yield from check_batch_space(config)
    yield from check_orderly_stop(config, state)


def _check_disk(config: NodeConfig) -> Iterable[Finding]:
    directory = _nearest_writable_dir(config.data_dir)
    yield host_checks.check_fsync_latency(directory, config.initial_cluster_timing().fsync)
    yield _check_free_space(directory)


def has_directory_replica(config: NodeConfig) -> bool:
    """Return whether this node has, or is supposed to have, a replica of a replicated directory.

    The second case matters because the doctor must also find problems that prevent the first replica from being
    created.
    """
    return any((directory / "directories").exists() for directory in (config.data_dir, config.run_dir))


def _check_quarantine(config: NodeConfig) -> Iterable[Finding]:
    if entries := Quarantine(config.quarantine_index_dir).entries():
        detail = msg(
            "cli_doctor.quarantine_entries",
            "entries: {count}; disk space in use until they are deleted",
            count=len(entries),
        )
        yield Finding(
            GOOD if all(entry.origin.is_expected for entry in entries) else WARN,
            "quarantine",
            detail,
            msg(
                "cli_doctor.clear_quarantine",
                "recover what you need and delete the rest; see 'hasys data quarantine list'; "
                "'hasys data restore GROUP --quarantine ID' puts an entry back into service",
            ),
        )


def _check_free_space(directory: Path) -> Finding:
    free_mib = shutil.disk_usage(directory).free / 2**20
    state = GOOD if free_mib > 1024 else WARN if free_mib > 100 else BAD
    return Finding(
        state,
        "disk space",
        msg("cli_doctor.free_space", t"{free_mib:.0f} MiB free at {directory}"),
        "" if state == GOOD else msg("cli_doctor.free_up_space", "make at least 1 GiB available"),
    )


def _nearest_writable_dir(directory: Path) -> Path:
    """Return ``directory`` or its nearest existing ancestor, or ``/tmp`` if that is not writable."""
    while not directory.exists() and directory != directory.parent:
        directory = directory.parent
    return directory if os.access(directory, os.W_OK) else Path("/tmp")  # noqa: S108  # Better than no measurement.
