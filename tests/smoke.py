"""The tests that represent each feature in ``make test``, although they are marked ``deep`` or ``long``.

They get the mark ``smoke`` when they are collected. tests/unit/test_suites.py checks that every name exists.
"""

from __future__ import annotations

import pytest

OVERLOAD = "tests/matrix/test_conditions.py::test_row_23_a_saturated_active_keeps_its_role"
EXCLUSIVE = (
    OVERLOAD,
    # A new guard must start within the lease. It needs up to half of the lease to load, and twice that on a processor
    # whose other hardware thread is busy.
    "tests/lab/test_failover_processes.py::test_a_killed_guard_moves_nothing",
    "tests/lab/test_guard_process.py::test_a_guard_that_is_killed_and_restarted_loses_no_probe_and_no_process",
    "tests/lab/test_agent_guard.py::test_a_guard_that_is_killed_and_restarted_finds_the_agent_again",
    # An upper bound on elapsed time is part of what these tests prove.
    "tests/lab/test_agent_process.py::test_the_old_node_of_a_switchover_releases_an_address_in_milliseconds",
    "tests/lab/test_agent_process.py::test_the_new_node_of_a_switchover_has_the_address_in_place_before_the_permit",
    "tests/lab/test_agent_process.py::test_thirty_two_groups_of_three_resources_run_within_seconds",
    "tests/lab/test_guard_process.py::test_a_lease_that_ends_fences_everything_before_its_end",
    "tests/lab/test_guard_process.py::test_a_revoked_group_is_fenced_agent_first_and_its_release_is_told",
    "tests/lab/test_guard_gate.py::test_a_flushed_gate_is_closed_again_at_once",
    "tests/directories/test_disks.py::test_a_replica_whose_disk_hangs_is_dropped_before_the_slow_timeout",
    "tests/directories/test_views.py::test_a_copy_that_others_could_write_to_is_compared_as_a_whole",
)
"""``make test`` runs these last, with nothing beside them. The first overloads the whole machine. The others hold only
on a machine that is not overloaded."""

SMOKE = {
    "etcd as the store": ("tests/lab/test_etcd.py::test_power_loss_of_the_active_moves_the_group[that follows]",),
    "site takeover and return": (
        "tests/lab/test_sites.py::test_a25_another_site_takes_over_on_one_command_and_the_first_one_makes_room_when_it_returns",
    ),
    "asynchronous replica at another site": (
        "tests/lab/test_far_copies.py::test_a25_the_copy_at_another_site_takes_over_with_the_loss_that_was_said",
    ),
    "two nodes, policy safe": (
        "tests/lab/test_two_nodes.py::test_a_lost_active_is_taken_over_on_an_operators_word_alone_and_returns_as_standby",
    ),
    "two nodes, policy alone-allowed": (
        "tests/lab/test_two_alone.py::test_a_lost_active_is_taken_over_and_returns_as_standby",
        "tests/lab/test_two_alone.py::test_both_that_boot_at_once_end_in_the_last_active",
    ),
    "two nodes, policy arbiter": (
        "tests/lab/test_two_arbiter.py::test_a_lost_standby_moves_nothing",
        "tests/lab/test_two_arbiter.py::test_after_a_cold_start_only_the_last_active_starts_alone",
        "tests/lab/test_two_arbiter.py::test_both_that_boot_at_once_end_in_the_last_active",
    ),
    "quorum override": (
        "tests/lab/test_no_majority.py::test_an_operators_word_holds_the_group_and_the_returning_majority_keeps_it_there_without_a_stop",
    ),
    "several groups with one Standby": (
        "tests/lab/test_policies.py::test_a24_a1_a30_one_standby_takes_the_groups_of_two_actives_and_status_tells_which_are_not_redundant",
    ),
    "farms": ("tests/lab/test_farm_cluster.py::test_three_nodes_serve_one_address_and_two_go_on_when_one_dies",),
    "health endpoint for load balancers": (
        "tests/lab/test_health.py::test_haproxy_takes_a_node_out_whose_lease_has_ended_though_its_agent_hangs_and_back_in",
    ),
    "init, join and leave": (
        "tests/lab/test_join.py::test_from_bare_machines_to_a_service_that_outlives_a_member_that_leaves",
    ),
    "faults of the public network": (
        "tests/lab/test_public_network.py::test_a_network_that_all_have_lost_moves_nothing_and_serves_when_it_is_back",
        "tests/lab/test_public_network.py::test_a_standby_without_its_public_network_is_none_until_it_is_back",
        "tests/lab/test_public_network.py::test_an_interface_set_down_and_up_by_hand_moves_the_group_once",
        "tests/lab/test_public_network.py::test_the_gateway_lost_for_the_active_alone_moves_the_group",
    ),
    "applications that fail or do not stop, and shutdown": (
        "tests/matrix/test_processes.py::test_row_12_an_application_that_fails_everywhere_is_retried_where_it_failed_least_and_says_why",
        "tests/matrix/test_processes.py::test_row_28_a_group_that_refuses_to_stop_is_fenced_and_the_other_groups_of_its_node_are_not_touched",
        "tests/matrix/test_processes.py::test_row_31_an_orderly_shutdown_is_told_and_costs_what_a_switchover_costs",
    ),
    "overload": (OVERLOAD,),
}
NODE_IDS = frozenset(id for ids in SMOKE.values() for id in ids)


def pytest_itemcollected(item: pytest.Item) -> None:
    if item.nodeid in NODE_IDS:
        item.add_marker("smoke")
    if item.nodeid in EXCLUSIVE:
        item.add_marker("exclusive")
