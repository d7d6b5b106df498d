"""Decide whether a witness runs separately or shared, add it to the shared witness, and upgrade that service."""

from collections.abc import Mapping
from pathlib import Path

from hasys.config import NodeConfig
from hasys.model.coded_messages import msg
from hasys.model.errors import Refused, TimedOut
from hasys.node.installation import systemd_unit_installer
from hasys.node.installation import upgrade_restart as restarter
from hasys.node.shared_witness import registry as states
from hasys.node.shared_witness import service
from hasys.node.shared_witness.registry import Registry, explain_unshareable, tcp_endpoints
from hasys.util import systemd
from hasys.util.waiting import Attempts, wait_until
from hasys.workflows.progress import ProgressCallback

_POLL_SECONDS = 1.0


def _separate_witnesses(unit_dir: Path) -> list[NodeConfig]:
    """Return the witnesses that have units of their own and could be shared."""
    return [m.config for m in restarter.find_installed_members(unit_dir) if not explain_unshareable(m.config)]


def local_witnesses() -> list[NodeConfig]:
    """Return the witnesses on this machine with which a new one can share its ports."""
    return [*Registry().configs().values(), *_separate_witnesses(systemd_unit_installer.UNIT_DIR)]


def _conflicting_witnesses(config: NodeConfig, unit_dir: Path) -> list[NodeConfig]:
    """Return the separate witnesses that use the ports or the unit names of ``config``, including itself."""
    return [
        other
        for other in _separate_witnesses(unit_dir)
        if other.instance == config.instance or tcp_endpoints(other) & tcp_endpoints(config)
    ]


def should_share(config: NodeConfig, unit_dir: Path) -> bool:
    """Return whether a member that is being installed belongs to the shared witness.

    The first witness of a machine stays separate, and so does any witness that already has its own units.
    """
    registry = Registry()
    if registry.name_of(config):
        return True
    if explain_unshareable(config):
        return False
    conflicts = {other.path for other in _conflicting_witnesses(config, unit_dir)}
    return config.path not in conflicts and bool(conflicts or registry.links() or registry.is_running())


def check_conflicts_can_restart(config: NodeConfig, unit_dir: Path) -> None:
    """Raise ``Refused`` if sharing ``config`` would restart a witness that its cluster cannot spare now."""
    conflicts = {other.cluster: other for other in _conflicting_witnesses(config, unit_dir)}
    if names := find_dependent_clusters(conflicts):
        raise Refused(
            msg(
                "shared_witness.conversion_unsafe",
                "the witness of {names} must restart to share this machine, but that cluster would lose its quorum; "
                "bring its other members back, then run this command again",
                names=", ".join(names),
            )
        )


def share(
    config: NodeConfig, unit_dir: Path, *, start: bool, on_progress: ProgressCallback, on_warning: ProgressCallback
) -> None:
    """Add a witness to the shared witness, together with the separate witnesses that use the same ports.

    With ``start``, the store is running on return, unless the machine has no systemd and the service is not running. An
    interrupted call can be repeated. Raises ``HasysError`` and ``OSError``.
    """
    registry, conflicts = Registry(), _conflicting_witnesses(config, unit_dir)
    if reason := explain_unshareable(config):
        raise Refused(reason)
    check_conflicts_can_restart(config, unit_dir)
    names = [registry.add(witness) for witness in (*conflicts, config)]
    if systemd.is_running() or not start:
        service.write_unit(unit_dir, on_warning)
    if not start:
        on_progress(
            msg(
                "install.next_step",
                "next, run: systemctl daemon-reload && systemctl enable --now {unit}",
                unit=service.UNIT,
            )
        )
        return
    systemd_unit_installer.warn_about_firewall(config, on_warning)
    if systemd.is_running():
        systemd.enable_and_start(service.UNIT)
    if not registry.is_running():
        on_progress(
            msg(
                "shared_witness.start_manually",
                "added {name}; start the shared witness with: hasys witness serve",
                name=names[-1],
            )
        )
        return
    if conflicts:  # Once the worker has tried to start the store, it can take over within a fraction of a second.
        wait_until(
            lambda: any(s.name == names[0] and s.state != states.STARTING for s in registry.statuses()),
            service.TIMEOUT_SECONDS,
        )
    for other in conflicts:
        systemd_unit_installer.remove_units(other, on_progress, unit_dir)
    for name in dict.fromkeys(names):
        wait_until_served(name)
        on_progress(msg("shared_witness.added", t"the shared witness serves {name}; see 'hasys witness list'"))


def wait_until_served(name: str) -> None:
    """Wait until the store of a cluster is running. Raises ``Refused`` with the reason if it does not start."""
    registry, absent = Registry(), states.ClusterStatus()
    if not wait_until(
        lambda: (s := registry.published().get(name, absent)).pid and s.state != states.FAILED, service.TIMEOUT_SECONDS
    ):
        status = registry.published().get(name, absent)
        raise Refused(
            msg(
                "shared_witness.start_failed",
                "the store of {name} does not start: {reason}",
                name=name,
                reason=status.message or status.state,
            )
        )


def find_dependent_clusters(configs: Mapping[str, NodeConfig]) -> list[str]:
    """Return the names of the clusters that have a quorum only because of this witness."""

    def is_dependent(config: NodeConfig) -> bool:
        members = restarter.fetch_members(config)
        voters = [view for view in members if view.role != "Observer" and view.state != "Joining"]
        live = {view.name for view in voters if view.state in ("Leader", "Follower")}
        return config.name in live and 2 * (len(live) - 1) <= len(voters)

    return [name for name, config in configs.items() if is_dependent(config)]


def restart_after_upgrade(
    unit_dir: Path, on_progress: ProgressCallback, on_warning: ProgressCallback, *, needed: bool, dry_run: bool
) -> bool:
    """Restart the shared witness with the installed version once no cluster depends on it.

    Return whether it was restarted or, with ``dry_run``, would be. Raises ``TimedOut`` or ``Refused``.
    """
    registry = Registry()
    holder = registry.lock.recorded_holder()
    if needed and holder is not None and not restarter.is_older_than_installation(holder):
        on_progress(msg("renew.up_to_date", "{node} already runs the installed version", node=service.UNIT))
        return False
    if not dry_run:
        service.write_unit(unit_dir, on_warning)
        if systemd.is_running():
            systemd.reload()
    if not systemd.is_active(service.UNIT):
        return False
    if dry_run:
        on_progress(msg("shared_witness.would_restart", "{unit} would be restarted", unit=service.UNIT))
        return True
    restarter.verify_installation()
    for _ in Attempts(restarter.HEALTH_TIMEOUT_SECONDS, _POLL_SECONDS):
        voting = {s.name for s in registry.statuses() if s.state in (states.READY, states.DEGRADED)}
        if not (names := find_dependent_clusters({n: c for n, c in registry.configs().items() if n in voting})):
            break
    else:
        raise TimedOut(
            msg(
                "shared_witness.renew_timed_out",
                "the shared witness still runs the previous version, because {names} would lose quorum; run "
                "'hasys renew' when their nodes are back",
                names=", ".join(names),
            )
        )
    systemd.restart(service.UNIT)
    on_progress(msg("shared_witness.restarted", "{unit} restarted", unit=service.UNIT))
    return True
