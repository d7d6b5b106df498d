"""Measure the raw throughput of the consensus engine, without the API.

    python -m bench.store_raw [--seconds 5]

Three members run in separate processes on loopback, with real TLS and a real disk. The benchmark prints the latency of
sequential writes, the rate with 64 writers on the leader, the rate with 16 writers on a follower, and the CPU use of an
idle member.
"""

import argparse
import asyncio
import json
import multiprocessing
import resource
import statistics
import sys
import tempfile
from collections.abc import Iterator
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from hasys.config import Member, NodeConfig
from hasys.model.timing import PROFILES
from hasys.store.raft.engine import RaftEngine
from tests.support.certs import issue, make_ca
from tests.support.ports import free_ports

NAMES = ("n1", "n2", "n3")


class CountingStateMachine:
    """A minimal state machine that counts the commands applied to it."""

    def __init__(self) -> None:
        self.count = 0

    def apply(self, index: int, command: bytes) -> bytes:
        self.count += 1
        return b"%d" % self.count

    def snapshot_parts(self) -> Iterator[bytes]:
        return iter((b"%d" % self.count,))

    def restore(self, index: int, data: bytes) -> None:
        self.count = int(data)


def make_configs(directory: Path) -> list[NodeConfig]:
    """Return the configurations of three voters on loopback, with certificates from the same CA."""
    ca = make_ca("bench")
    members = tuple(
        Member(name, "Voter", ("127.0.0.1",), raft_port=port)
        for name, port in zip(NAMES, free_ports(len(NAMES)), strict=True)
    )
    configs = []
    for name in NAMES:
        files = issue(ca, directory / name, name, ips=("127.0.0.1",))
        configs.append(
            NodeConfig(
                path=directory / name / "node.yaml", cluster="bench", cluster_id="bench", name=name, members=members,
                profile="default", ca=files.ca, certificate=files.certificate, key=files.key,
                lease_secret=directory / "none", node_secret=directory / "none", data_dir=directory / name / "data",
                run_dir=directory / name / "run",
            )
        )  # fmt: skip
    return configs


async def serve(config: NodeConfig, pipe: Connection) -> None:
    """Run one member's engine and serve the requests that arrive on ``pipe``."""
    engine = RaftEngine(config, PROFILES["default"], CountingStateMachine(), data_dir=config.data_dir)
    running = asyncio.create_task(engine.run())
    loop = asyncio.get_running_loop()
    while not running.done():
        request = await loop.run_in_executor(None, pipe.recv)
        if request == "stop":
            running.cancel()
            break
        pipe.send(await handle_request(engine, request))
    await asyncio.gather(running, return_exceptions=True)


async def handle_request(engine: RaftEngine, request: Any) -> Any:
    """Return the leader's name, the CPU seconds used, or the rate and latencies of a write load.

    ``request`` is ``"leader"``, ``"cpu"`` or a tuple of the number of writers, the seconds and the write size.
    """
    loop = asyncio.get_running_loop()
    if request == "leader":
        return engine.status().leader
    if request == "cpu":
        usage = resource.getrusage(resource.RUSAGE_SELF)
        return usage.ru_utime + usage.ru_stime
    writers, seconds, size = request
    deadline = loop.time() + seconds
    times: list[float] = []

    async def write() -> None:
        while (start := loop.time()) < deadline:
            await engine.propose(b"x" * size, timeout=5)
            times.append(loop.time() - start)

    await asyncio.gather(*(write() for _ in range(writers)))
    times.sort()
    return len(times) / seconds, statistics.median(times), times[int(len(times) * 0.99)]


def run_member(config: NodeConfig, pipe: Connection) -> None:
    asyncio.run(serve(config, pipe))


async def measure(pipes: dict[str, Connection], seconds: float) -> dict[str, Any]:
    leader = None
    while leader is None:
        await asyncio.sleep(0.1)
        leader = send_request(pipes["n1"], "leader")
    follower = next(n for n in NAMES if n != leader)
    results: dict[str, Any] = {}
    for title, member, writers in (
        ("sequential on the leader", leader, 1),
        ("64 writers on the leader", leader, 64),
        ("sequential on a follower", follower, 1),
        ("16 writers on a follower", follower, 16),
    ):
        rate, median, p99 = send_request(pipes[member], (writers, seconds, 200))
        results[title] = {"per second": round(rate), "median ms": round(median * 1e3, 2), "p99 ms": round(p99 * 1e3, 2)}
    before = {n: send_request(p, "cpu") for n, p in pipes.items()}
    await asyncio.sleep(seconds)
    for name, pipe in pipes.items():
        role = "leader" if name == leader else "follower"
        results[f"idle CPU of {name} ({role})"] = f"{(send_request(pipe, 'cpu') - before[name]) / seconds:.2%}"
    return results


def send_request(pipe: Connection, request: Any) -> Any:
    pipe.send(request)
    return pipe.recv()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=4.0)
    arguments = parser.parse_args()
    context = multiprocessing.get_context("spawn")
    with tempfile.TemporaryDirectory(dir=".") as directory:
        pipes: dict[str, Connection] = {}
        processes = []
        for config in make_configs(Path(directory).resolve()):
            parent_end, child_end = context.Pipe()
            pipes[config.name] = parent_end
            processes.append(context.Process(target=run_member, args=(config, child_end), daemon=True))
            processes[-1].start()
        print(json.dumps(asyncio.run(measure(pipes, arguments.seconds)), indent=2))
        for pipe in pipes.values():
            pipe.send("stop")
        for process in processes:
            process.join(5)
    return 0


if __name__ == "__main__":
    sys.exit(main())
