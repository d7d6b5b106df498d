"""Test the prediction of which clients need no prefetch."""

from hasys.directories.fs.warm_clients import COLD_SECONDS, HITS_UNTIL_WARM, MAX_CLIENTS, WarmClients


def _hit(clients: WarmClients, client: int, now: float) -> None:
    for _ in range(HITS_UNTIL_WARM):
        clients.record(client, False, now)


def test_client_that_reads_the_disk_stays_cold_without_affecting_others() -> None:
    clients = WarmClients()
    _hit(clients, 1, 0.0)
    clients.record(2, True, 0.0)
    _hit(clients, 2, COLD_SECONDS / 2)
    assert clients.ids == {1}
    _hit(clients, 2, COLD_SECONDS)
    assert clients.ids == {1, 2}


def test_wrong_predictions_take_a_twentieth_of_the_time_with_any_number_of_clients() -> None:
    clients, now, stalled = WarmClients(), 0.0, 0.0
    for client in range(3000):
        now += 0.001
        _hit(clients, client, now)
        if client in clients.ids:
            now, stalled = now + 0.005, stalled + 0.005
            clients.record_stall(client, 0.005, now)
    assert 0 < stalled <= now / 20


def test_exited_clients_do_not_accumulate() -> None:
    clients = WarmClients()
    for client in range(MAX_CLIENTS + 10):
        _hit(clients, client, 0.0)
    assert 0 < len(clients.ids) <= MAX_CLIENTS
