"""Check that the real store is linearizable while its processes crash or pause and its networks fail.

Usage: ``python -m tests.chaos.linearize --minutes 10 --seed 1``. Each 30-second round uses new registers and gets its
own verdict. The seed determines the faults and their timing, but not how processes and networks interleave.
"""

import argparse
import asyncio
import random
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from hasys.api.client import Client
from tests.chaos.checker import Operation, Verdict, check
from tests.chaos.cluster import NAMES, StoreCluster
from tests.chaos.etcd_cluster import EtcdCluster
from tests.chaos.nemesis import Nemesis, Proxies
from tests.chaos.registers import INITIAL, LABEL, MAX_THINK_SECONDS, DirectClient, HistoryRecorder, RetryingClient
from tests.chaos.toxiproxy_launcher import toxiproxy_server
from tests.chaos.writers import make_group

CLIENT_COUNT = 5
REGISTER_COUNT = 3
ANY_SERVER = "any"
"""The server name that stands for letting the client library choose a server."""
READY_SECONDS = 30.0
"""The time within which a healed cluster must answer."""


@dataclass(frozen=True)
class RoundResult:
    """The faults, history and verdicts of one round."""

    faults: tuple[str, ...]
    outcomes: dict[str, int]
    history: tuple[Operation, ...]
    verdicts: tuple[Verdict, ...]
    rejected_changes: tuple[Operation, ...] = ()
    """The changes that the store rejected, which therefore must not have taken effect."""

    @property
    def violations(self) -> list[Verdict]:
        """The verdicts of the registers whose history is not linearizable."""
        return [verdict for verdict in self.verdicts if not verdict]


async def run_round(
    cluster: StoreCluster, nemesis: Nemesis, rng: random.Random, seconds: float, serial: int, think_time: float
) -> RoundResult:
    """Run clients under faults for ``seconds``, then heal the cluster and read every register once more."""
    loop = asyncio.get_running_loop()
    names = [f"r{serial}-{i}" for i in range(REGISTER_COUNT)]
    await cluster.wait_ready(READY_SECONDS)
    async with Client(cluster.context()) as client:
        await client.apply([make_group(name, **{LABEL: INITIAL}) for name in names], timeout=READY_SECONDS)
    servers: dict[str, DirectClient | RetryingClient] = {name: DirectClient(cluster.context([name])) for name in NAMES}
    servers[ANY_SERVER] = RetryingClient(cluster.context())
    recorder = HistoryRecorder(servers, names, rng, think_time)
    tasks = [asyncio.create_task(recorder.run_client(f"c{i}")) for i in range(CLIENT_COUNT)]
    nemesis.history.clear()
    try:
        deadline = loop.time() + seconds
        await nemesis.run(lambda: loop.time() >= deadline)
        await recorder.read_all_registers(READY_SECONDS)
    finally:
        for task in tasks:
            task.cancel()
        errors = await asyncio.gather(*tasks, return_exceptions=True)
        for server in servers.values():
            await server.close()
    for error in errors:
        if not isinstance(error, asyncio.CancelledError):
            raise AssertionError(f"a client ended: {error!r}")
    history = tuple(recorder.history)
    verdicts, rejected_changes = tuple(check(history, INITIAL)), tuple(recorder.rejected)
    return RoundResult(tuple(nemesis.history), recorder.outcomes, history, verdicts, rejected_changes)


async def run(
    directory: Path,
    server: str,
    rng: random.Random,
    rounds: Sequence[float],
    think_time: float = MAX_THINK_SECONDS,
    cluster_class: type[StoreCluster] = StoreCluster,
) -> list[RoundResult]:
    """Run one round per duration in ``rounds`` on a single cluster, and stop after the first violation.

    Each client waits at most ``think_time`` seconds between two requests.
    """
    cluster = cluster_class(directory)
    proxies = Proxies(server, cluster)
    results: list[RoundResult] = []
    try:
        proxies.create()
        cluster.write_configs()
        cluster.start()
        nemesis = Nemesis(cluster, proxies, rng)
        for serial, seconds in enumerate(rounds):
            results.append(await run_round(cluster, nemesis, rng, seconds, serial, think_time))
            print(f"round {serial}: {results[-1].outcomes}; {', '.join(results[-1].faults)}", flush=True)
            if results[-1].violations:
                break
    finally:
        cluster.close()
        proxies.remove()
    return results


def explain(result: RoundResult) -> str:
    """Describe where the checker got stuck, together with the operations around that time."""
    lines = [f"faults: {', '.join(result.faults)}"]
    for verdict in result.violations:
        lines.append(f"{verdict.register}: the value is {verdict.state!r}, and none of these can be next:")
        lines += [f"    {operation}" for operation in verdict.stuck]
        stuck_at = min(operation.called for operation in verdict.stuck)
        nearby = [o for o in result.history if o.register == verdict.register and abs(o.called - stuck_at) < 2]
        lines += ["  around it:", *(f"    {operation}" for operation in sorted(nearby, key=lambda o: o.called))]
        values = {operation.value for operation in verdict.stuck}
        lines += [f"  refused, and yet seen: {o}" for o in result.rejected_changes if o.value in values]
    return "\n".join(lines)


def main() -> None:
    """Run the test. If the store is not linearizable, print the offending history and exit with status 1."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--minutes", type=float, default=10.0)
    parser.add_argument("--seed", type=int, default=None)
    parser.add_argument("--etcd", action="store_true", help="the stores keep their state in etcd")
    options = parser.parse_args()
    seed = random.randrange(2**32) if options.seed is None else options.seed
    print(f"seed {seed}", flush=True)
    started = time.monotonic()
    rounds = [30.0] * max(1, round(options.minutes * 2))
    cluster_class = EtcdCluster if options.etcd else StoreCluster
    with tempfile.TemporaryDirectory(prefix="hasys-linearize.") as directory, toxiproxy_server() as server:
        results = asyncio.run(run(Path(directory), server, random.Random(seed), rounds, cluster_class=cluster_class))
    operations = sum(verdict.operations for result in results for verdict in result.verdicts)
    failed = [result for result in results if result.violations]
    print(
        f"{len(results)} rounds, {operations} operations, {sum(len(r.faults) for r in results)} faults in"
        f" {time.monotonic() - started:.0f} s: {len(failed)} refused"
    )
    for result in failed:
        print(explain(result))
    sys.exit(1 if failed else 0)


if __name__ == "__main__":
    main()
