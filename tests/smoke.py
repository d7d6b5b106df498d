"""The tests that represent each feature in CI, although they are marked ``deep`` or ``long``.

They receive the ``smoke`` mark during collection. tests/project/test_suites.py checks that every listed test exists.
"""

import pytest

OVERLOAD = "tests/e2e/matrix/test_conditions.py::test_row_23_a_saturated_active_keeps_its_role"
EXCLUSIVE = (
    OVERLOAD,
    # A new guard must start within the lease. It needs up to half of the lease to load, and twice that on a processor
    # whose other hardware thread is busy.
    "tests/e2e/failover/test_failover_processes.py::test_killed_guard_causes_no_failover",
    "tests/e2e/two_nodes/test_two_nodes.py::test_active_keeps_serving_without_standby_while_its_processes_restart[default]",
    "tests/integration/guard/kernel/test_guard_process.py::test_guard_restart_interrupts_no_address_and_kills_no_process",
    "tests/integration/reconciler/kernel/test_agent_guard.py::test_agent_reconnects_to_restarted_guard",
    # An upper bound on elapsed time is part of what these tests prove.
    "tests/e2e/demo/test_lab_demo.py::test_demo_shows_failover_and_succeeds_in_time",
    "tests/e2e/failover/test_failover_processes.py::test_switchover_moves_group_gracefully",
    "tests/e2e/failover/test_public_network.py::test_link_down_on_active_fails_over_without_waiting_for_timeout",
    "tests/e2e/failover/test_public_network.py::test_interface_set_down_and_up_manually_moves_group_once",
    "tests/integration/reconciler/kernel/test_agent_process.py::test_switchover_source_releases_address_within_milliseconds",
    "tests/integration/reconciler/kernel/test_agent_process.py::test_switchover_target_adds_address_before_permit",
    "tests/integration/reconciler/kernel/test_agent_process.py::test_32_groups_of_three_resources_start_within_seconds",
    "tests/integration/guard/kernel/test_guard_process.py::test_everything_is_fenced_before_lease_expires",
    "tests/integration/guard/kernel/test_guard_process.py::test_revoked_group_is_fenced_agent_first_and_release_is_reported",
    "tests/integration/guard/kernel/test_guard_address_filter.py::test_flushed_filter_is_reinstalled_immediately",
    "tests/integration/directories/kernel/test_disks.py::test_a_replica_whose_disk_hangs_is_dropped_before_the_slow_timeout",
    "tests/integration/directories/kernel/test_views.py::test_replica_is_fully_compared_after_its_view_was_made_writable",
)
"""The tests that CI runs last, with nothing else running.

The first one overloads the entire machine. The others pass only on a machine that is not overloaded.
"""

SMOKE = {
    "etcd as the store": ("tests/e2e/etcd/test_etcd.py::test_power_loss_of_active_causes_failover[follower]",),
    "site takeover and return": (
        "tests/e2e/sites/test_sites.py::test_a25_remote_site_takes_over_and_returning_primary_site_follows_it",
    ),
    "asynchronous replica at another site": (
        "tests/e2e/sites/test_remote_replicas.py::test_a25_remote_replica_takes_over_with_reported_data_loss",
    ),
    "two nodes, policy safe": (
        "tests/e2e/two_nodes/test_two_nodes.py::test_lost_active_is_taken_over_only_when_forced_and_returns_as_standby",
    ),
    "two nodes, policy alone-allowed": (
        "tests/e2e/two_nodes/test_two_nodes_alone_allowed.py::test_lost_active_is_taken_over_and_returns_as_standby",
        "tests/e2e/two_nodes/test_two_nodes_alone_allowed.py::test_simultaneous_boot_runs_group_on_last_active",
    ),
    "two nodes, policy arbiter": (
        "tests/e2e/two_nodes/test_two_nodes_arbiter.py::test_lost_standby_causes_no_failover",
        "tests/e2e/two_nodes/test_two_nodes_arbiter.py::test_only_last_active_starts_alone_after_cold_start",
        "tests/e2e/two_nodes/test_two_nodes_arbiter.py::test_simultaneous_boot_runs_group_on_last_active",
    ),
    "adoption from Pacemaker and Patroni": (
        "tests/e2e/adoption/test_pacemaker.py::test_database_is_adopted_and_handed_back_in_place",
        "tests/e2e/adoption/test_patroni.py::test_servers_and_sessions_survive_an_adoption_and_its_reversal",
    ),
    "quorum override": (
        "tests/e2e/failover/test_no_majority.py::test_returning_majority_adopts_override_without_stopping_group",
    ),
    "several groups with one Standby": (
        "tests/e2e/failover/test_policies.py::test_a24_a1_a30_one_standby_backs_two_actives_and_status_shows_redundancy",
    ),
    "farms": ("tests/e2e/farms/test_farm_cluster.py::test_three_nodes_share_one_address_and_survive_loss_of_one",),
    "health endpoint for load balancers": (
        "tests/e2e/node/test_health.py::test_haproxy_drops_node_with_expired_lease_and_hung_agent_then_readds_it",
    ),
    "init, join and leave": (
        "tests/e2e/membership/test_join.py::test_bare_machines_form_cluster_whose_service_survives_leaving_member",
    ),
    "faults of the public network": (
        "tests/e2e/failover/test_public_network.py::test_network_lost_by_all_nodes_causes_no_failover_and_recovers",
        "tests/e2e/failover/test_public_network.py::test_standby_without_public_network_is_not_ready_until_it_returns",
        "tests/e2e/failover/test_public_network.py::test_interface_set_down_and_up_manually_moves_group_once",
        "tests/e2e/failover/test_public_network.py::test_gateway_lost_only_for_active_moves_group",
    ),
    "applications that fail or do not stop, and shutdown": (
        "tests/e2e/matrix/test_processes.py::test_row_12_application_failing_everywhere_is_retried_and_the_cause_is_reported",
        "tests/e2e/matrix/test_processes.py::test_row_28_group_that_does_not_stop_is_fenced_without_affecting_other_groups",
        "tests/e2e/matrix/test_processes.py::test_row_31_graceful_shutdown_is_reported_and_is_as_fast_as_a_switchover",
    ),
    "overload": (OVERLOAD,),
}
NODE_IDS = frozenset(id for ids in SMOKE.values() for id in ids)


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.nodeid in NODE_IDS:
        item.add_marker("smoke")
    if item.nodeid in EXCLUSIVE or item.nodeid.partition("[")[0] in EXCLUSIVE:
        item.add_marker("exclusive")
