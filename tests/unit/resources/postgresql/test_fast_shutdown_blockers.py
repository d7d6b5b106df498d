"""Tests that a fast shutdown waits for the checkpoint and its replication, and only briefly for anything else."""

from hasys.resources.postgresql.fast_shutdown_blockers import ARCHIVER_TIMEOUT_SECONDS, ShutdownTracker

REPLICA = {1: "postgres: 15/main: walsender hasys 192.0.2.2(4000) streaming 0/3000060"}
SUBSCRIBER = {2: "postgres: 15/main: walsender debezium 192.0.2.9(4000) START_REPLICATION"}
ARCHIVER = {3: "postgres: 15/main: archiver archiving 000000010000000000000003", 4: "sh -c echo : archiver"}


def test_replica_walsender_outlives_long_checkpoint():
    shutdown = ShutdownTracker()
    for now, state in enumerate(["in production"] * 10 + ["shutting down"] * 10 + ["shut down"]):
        assert shutdown.find_blockers_to_terminate(state, REPLICA | ARCHIVER, now) == []
        assert not shutdown.is_overdue(now)


def test_stalled_subscriber_does_not_delay_checkpoint():
    shutdown = ShutdownTracker()
    assert [shutdown.find_blockers_to_terminate("in production", REPLICA | SUBSCRIBER, now) for now in range(2)] == [
        [],
        [2],
    ]


def test_replica_is_awaited_after_checkpoint_while_it_advances():
    shutdown = ShutdownTracker()
    for now in range(20):
        assert shutdown.find_blockers_to_terminate("shut down", {1: f"{REPLICA[1]}{now}"} | ARCHIVER, now) == []
        assert not shutdown.is_overdue(now)
    assert shutdown.find_blockers_to_terminate("shut down", {1: f"{REPLICA[1]}19"}, 20) == [1]


def test_archiver_is_asked_to_stop_before_it_is_killed():
    shutdown = ShutdownTracker()
    assert [shutdown.find_blockers_to_terminate("shut down", ARCHIVER, now) for now in range(2)] == [[], [3]]
    assert not shutdown.is_overdue(1)
    assert shutdown.is_overdue(ARCHIVER_TIMEOUT_SECONDS)


def test_nothing_is_killed_while_state_is_unknown():
    shutdown = ShutdownTracker()
    assert [shutdown.find_blockers_to_terminate("", ARCHIVER, now) for now in (0, 100)] == [[], []]
    assert not shutdown.is_overdue(100)
