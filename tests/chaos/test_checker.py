"""Check that the linearizability checker accepts exactly the histories that have a valid linearization."""

import random
import time

import pytest

from tests.chaos.checker import NEVER, Operation, check

REGISTER = "r"


def read(client: str, called: float, returned: float, value: str) -> Operation:
    return Operation(client, REGISTER, "read", called, returned, value)


def change(client: str, called: float, returned: float, expected: str, value: str) -> Operation:
    return Operation(client, REGISTER, "change", called, returned, value, expected)


def is_linearizable(*history: Operation) -> bool:
    return all(check(history, "0"))


def test_sequential_history_is_accepted() -> None:
    assert is_linearizable(read("a", 0, 1, "0"), change("a", 2, 3, "0", "1"), read("b", 4, 5, "1"))


def test_read_concurrent_with_change_may_return_either_value() -> None:
    writing = change("a", 0, 10, "0", "1")
    assert is_linearizable(writing, read("b", 1, 2, "0"), read("b", 3, 4, "1"))
    assert is_linearizable(writing, read("b", 1, 2, "1"))


def test_stale_read_is_rejected() -> None:
    assert not is_linearizable(change("a", 0, 1, "0", "1"), read("b", 2, 3, "0"))


def test_value_that_reverts_during_change_is_rejected() -> None:
    assert not is_linearizable(change("a", 0, 10, "0", "1"), read("b", 1, 2, "1"), read("c", 3, 4, "0"))


def test_lost_update_is_rejected() -> None:
    """Both changes replaced the same value, and both were acknowledged."""
    assert not is_linearizable(change("a", 0, 10, "0", "1"), change("b", 0, 10, "0", "2"))


def test_lost_acknowledged_change_is_rejected() -> None:
    assert not is_linearizable(change("a", 0, 1, "0", "1"), change("b", 2, 3, "0", "2"), read("b", 4, 5, "2"))


def test_changes_applied_out_of_real_time_order_are_rejected() -> None:
    assert not is_linearizable(change("b", 0, 1, "1", "2"), change("a", 2, 3, "0", "1"), read("a", 4, 5, "2"))


def test_value_that_was_never_written_is_rejected() -> None:
    assert not is_linearizable(read("a", 0, 1, "7"))


def test_change_of_unknown_outcome_may_take_effect_late_or_never() -> None:
    unknown = change("a", 0, NEVER, "0", "1")
    assert is_linearizable(unknown, read("b", 5, 6, "0"))
    assert is_linearizable(unknown, read("b", 5, 6, "0"), read("b", 7, 8, "1"))
    assert is_linearizable(unknown, change("b", 2, 3, "0", "2"))


def test_change_of_unknown_outcome_cannot_take_effect_early_or_twice() -> None:
    unknown = change("a", 5, NEVER, "0", "1")
    assert not is_linearizable(read("b", 1, 2, "1"), unknown)
    assert not is_linearizable(unknown, change("b", 7, 8, "1", "0"), read("b", 9, 10, "1"))


def test_registers_are_independent() -> None:
    other = Operation("b", "other", "read", 2, 3, "0")
    verdicts = check([change("a", 0, 1, "0", "1"), other, read("a", 2, 3, "0")], "0")
    assert [(v.register, bool(v)) for v in verdicts] == [("other", True), (REGISTER, False)]


def test_verdict_lists_operations_that_cannot_come_next() -> None:
    stale = read("b", 2, 3, "0")
    (verdict,) = check([change("a", 0, 1, "0", "1"), stale], "0")
    assert (verdict.stuck, verdict.state) == ((stale,), "1")


def simulate_history(rng: random.Random, count: int, clients: int) -> list[Operation]:
    """Return the history of a correct register, in which each operation takes effect between its call and its
    return.
    """
    state, history, clock = "0", [], 0.0
    free_at = dict.fromkeys((f"c{i}" for i in range(clients)), 0.0)
    moments = []
    for serial in range(count):
        client = min(free_at, key=lambda name: free_at[name])
        called = free_at[client]
        effect = max(clock, called) + rng.random() * 0.1
        clock = effect
        returned = effect + rng.random() * 0.5
        free_at[client] = returned
        moments.append((client, called, returned, serial))
        if rng.random() < 0.5:
            history.append(read(client, called, returned, state))
        else:
            end = returned if rng.random() < 0.9 else NEVER
            history.append(change(client, called, end, state, f"v{serial}"))
            state = f"v{serial}"
    return history


@pytest.mark.parametrize("seed", range(20))
def test_simulated_history_is_accepted_until_one_read_is_made_stale(seed: int) -> None:
    rng = random.Random(seed)
    history = simulate_history(rng, 400, clients=6)
    assert is_linearizable(*history)
    late_reads = [i for i, o in enumerate(history) if o.kind == "read" and o.called > 20]
    index = rng.choice(late_reads)
    old = history[index]
    history[index] = read(old.client, old.called, old.returned, "0")
    assert not is_linearizable(*history)


def test_long_history_is_checked_within_seconds() -> None:
    started = time.process_time()
    assert is_linearizable(*simulate_history(random.Random(1), 5000, clients=10))
    assert time.process_time() - started < 20
