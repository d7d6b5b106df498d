"""Compare the store with etcd and stock PySyncObj: writes, watches, leader failure, restart and resource use.

    python -m bench.store [--quick] [--only writes --only kills ...] [--product hasys ...] [--rounds 7] [--json FILE]

``make bench-store`` first installs Debian's etcd-server and etcd-client. Without them, etcd is skipped. The products
take turns in each measurement of one run, so that other load on the machine affects all of them.
``bench/store_products.py`` describes how each product is called.
"""

import argparse
import asyncio
import json
import os
import platform
import shutil
import signal
import statistics
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from bench.loopback import process_usage
from bench.store_products import PRODUCTS, Hasys, StockPySyncObj, StoreProduct

Row = dict[str, Any]
BATCH_SIZE = 16
"""The number of objects per call in the batched measurement."""


@dataclass(frozen=True, slots=True)
class RunSize:
    """The parameters that determine the size of a benchmark run."""

    seconds: float
    clients: Sequence[int]
    sizes: Sequence[int]
    watchers: Sequence[int]
    changes: int
    kills: int
    objects: int


FULL = RunSize(5.0, (1, 16, 64, 256), (256, 4096), (1, 100, 1000), 50, 10, 100_000)
QUICK = RunSize(1.5, (1, 64), (256,), (1, 100), 10, 3, 10_000)


def summarize(times: Sequence[float], seconds: float) -> Row:
    """Return the rate per second and the latencies in milliseconds."""
    ordered = sorted(times)
    if not ordered:
        return {"per second": 0.0}
    return {
        "per second": len(ordered) / seconds,
        "median ms": statistics.median(ordered) * 1e3,
        "p99 ms": ordered[int(len(ordered) * 0.99)] * 1e3,
    }


def total_usage(product: StoreProduct) -> tuple[float, float]:
    """Return the CPU seconds used so far and the resident megabytes, summed over all of a product's processes."""
    usages = [process_usage(pid) for pid in (*product.pids().values(), *product.auxiliary_pids())]
    return sum(seconds for seconds, _ in usages), sum(memory for _, memory in usages)


async def measure_writes(
    product: StoreProduct, clients: int, size: int, seconds: float, *, own: bool = False
) -> Row | None:
    """Measure concurrent clients that each write a new value in a loop.

    With ``own``, the writes go through the hasys client library, and the result is None for other products.
    """
    if own and not isinstance(product, Hasys):
        return None
    write = product.put if own else product.put_direct
    before, _ = total_usage(product)
    times: list[float] = []
    if isinstance(product, StockPySyncObj):
        times = await product.send_request(await product.leader(), "write", clients, seconds, size)
    else:
        deadline = time.perf_counter() + seconds

        async def run_client(client: int) -> None:
            number = 0
            while (start := time.perf_counter()) < deadline:
                number += 1
                await write(client, (b"%d:" % number).ljust(size, b"x"))
                times.append(time.perf_counter() - start)

        await asyncio.gather(*(run_client(i) for i in range(clients)))
    after, memory = total_usage(product)
    row: Row = {"measurement": f"{clients} clients, {size} bytes{', own client' * own}", **summarize(times, seconds)}
    return {**row, "cpu ms per write": (after - before) / max(1, len(times)) * 1e3, "MB": memory}


async def measure_batches(product: StoreProduct, clients: int, seconds: float) -> Row | None:
    """Measure writes of several objects per call, as objects per second. Return None except for hasys."""
    if not isinstance(product, Hasys):
        return None
    deadline = time.perf_counter() + seconds
    times: list[float] = []

    async def run_client(client: int) -> None:
        number = 0
        while (start := time.perf_counter()) < deadline:
            number += 1
            await product.put_batch(client, BATCH_SIZE, (b"%d:" % number).ljust(256, b"x"))
            times.extend([time.perf_counter() - start] * BATCH_SIZE)

    await asyncio.gather(*(run_client(i) for i in range(clients)))
    return {"measurement": f"{clients} clients, {BATCH_SIZE} objects of 256 bytes a call", **summarize(times, seconds)}


async def measure_fan_out(product: StoreProduct, watchers: int, changes: int) -> Row | None:
    """Measure the time from the start of a write until the last watcher has received the change."""
    if not product.supports_watches:
        return None
    title = f"a change to {watchers} watchers"
    arrived, ready = asyncio.Semaphore(0), asyncio.Semaphore(0)

    async def listen(number: int) -> None:
        established = False
        async for _ in product.watch(number):
            if established:
                arrived.release()
            else:
                established = True
                ready.release()

    tasks = [asyncio.create_task(listen(i)) for i in range(watchers)]
    times = []
    try:
        async with asyncio.timeout(30):
            for _ in range(watchers):
                await ready.acquire()
        for number in range(changes):
            start = time.perf_counter()
            await product.put_watched(b"change %d at %d" % (number, time.monotonic_ns()))
            async with asyncio.timeout(10):
                for _ in range(watchers):
                    await arrived.acquire()
            times.append(time.perf_counter() - start)
    except TimeoutError:
        return {"measurement": title, "note": f"only {len(times)} of {changes} reached every watcher in time"}
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    return {"measurement": title, **summarize(times, sum(times)), "per second": watchers * changes / sum(times)}


async def measure_leader_loss(product: StoreProduct, count: int, *, frozen: bool) -> Row:
    """Measure the time from the loss of the leader until the first successful write, retrying continuously.

    The leader gets SIGKILL, which closes its connections. With ``frozen`` it gets SIGSTOP instead, which leaves it
    unresponsive, as after a power loss.
    """
    times = []
    for _ in range(count):
        leader = await product.leader()
        if frozen:
            product.freeze(leader)
        else:
            product.kill(leader)
        start = time.perf_counter()
        await product.wait_writable()
        times.append(time.perf_counter() - start)
        if frozen:
            product.kill(leader)
        product.start_member(leader)
        await asyncio.sleep(2.0)  # not measured; the member rejoins
        await product.wait_writable()
    times.sort()
    return {
        "measurement": f"leader {'frozen' if frozen else 'killed'} to next write",
        "median ms": statistics.median(times) * 1e3,
        "p95 ms": times[min(len(times) - 1, int(len(times) * 0.95))] * 1e3,
        "worst ms": times[-1] * 1e3,
    }


async def measure_restart(product: StoreProduct, objects: int) -> Row:
    """Store ``objects`` objects, kill and restart every member, and measure the time until the first write."""
    start = time.perf_counter()
    await product.fill(objects)
    fill_seconds = time.perf_counter() - start
    _, memory = total_usage(product)
    for name in product.pids():
        os.kill(product.pids()[name], signal.SIGKILL)
    for name in product.pids():
        product.reap(name)
    start = time.perf_counter()
    for name in list(product.pids()):
        product.start_member(name)
    await product.wait_writable()
    elapsed = time.perf_counter() - start
    row: Row = {"measurement": f"restart with {objects} objects", "median ms": elapsed * 1e3, "MB": memory}
    return {**row, "note": f"stored in {fill_seconds:.1f} s"}


Measurement = Callable[[StoreProduct], Awaitable[Row | None]]


def plan_measurements(scale: RunSize) -> dict[str, list[Measurement]]:
    """Return the measurements of each part of the benchmark, in the order in which they run."""
    rates: list[Measurement] = [
        partial(measure_writes, clients=clients, size=size, seconds=scale.seconds)
        for size in scale.sizes
        for clients in scale.clients
    ]
    rates += [
        partial(measure_writes, clients=clients, size=256, seconds=scale.seconds, own=True) for clients in (1, 64)
    ]
    return {
        "writes": rates,
        "batches": [partial(measure_batches, clients=64, seconds=scale.seconds)],
        "watch": [partial(measure_fan_out, watchers=watchers, changes=scale.changes) for watchers in scale.watchers],
        "kills": [partial(measure_leader_loss, count=scale.kills, frozen=False)],
        "freezes": [partial(measure_leader_loss, count=scale.kills, frozen=True)],
        "restart": [partial(measure_restart, objects=scale.objects)],
    }


async def run(names: Sequence[str], measurements: Sequence[Measurement]) -> list[Row]:
    """Run each measurement on every product in turn, and return the result rows."""
    rows: list[Row] = []
    products = [PRODUCTS[name]() for name in names]
    try:
        for product in products:
            await product.start()
        for measurement in measurements:
            for product in products:
                try:
                    row = await measurement(product)
                except Exception as e:  # record the failure as a result and continue
                    title = rows[-1]["measurement"] if rows else "failed"
                    row = {"measurement": title, "note": f"failed: {type(e).__name__}: {e}"[:120]}
                if row is not None:
                    rows.append({"product": product.name, "load": os.getloadavg()[0], **row})
                    print(format_row(rows[-1], rows), flush=True)
    finally:
        for product in products:
            await product.stop()
    return rows


def format_row(row: Row, rows: Sequence[Row]) -> str:
    """Format one table row, with the ratio to the first product (normally hasys) in the same measurement."""
    related = [r for r in rows if r["measurement"] == row["measurement"]]
    baseline = next(r for r in reversed(related) if r["product"] == related[0]["product"])
    cells = [f"{row['measurement']:44}", f"{row['product']:12}"]
    names = ("per second", "median ms", "p95 ms", "p99 ms", "cpu ms per write", "MB")
    cells += [f"{row[name]:10.2f}" if name in row else " " * 9 + "-" for name in names]
    ratio = row["median ms"] / baseline["median ms"] if "median ms" in row and baseline.get("median ms") else None
    return " ".join([*cells, f"{ratio:8.2f}" if ratio else " " * 7 + "-", f"{row['load']:6.1f}", row.get("note", "")])


def compare_with_etcd(rows: Sequence[Row]) -> Iterator[str]:
    """Yield lines with the median over all rounds and the range of the ratios to etcd.

    Each round is compared with the same round of etcd, because the load on the machine varies.
    """
    rounds: dict[tuple[str, str], list[Row]] = {}
    for row in rows:
        rounds.setdefault((row["measurement"], row["product"]), []).append(row)
    for (measurement, product), product_rows in rounds.items():
        etcd_rows = rounds.get((measurement, "etcd"), [])
        for name in ("per second", "median ms"):
            if pairs := [
                (a[name], b[name]) for a, b in zip(product_rows, etcd_rows, strict=False) if a.get(name) and b.get(name)
            ]:
                median, ratios = statistics.median(a for a, _ in pairs), sorted(a / b for a, b in pairs)
                spread = f"{statistics.median(ratios):.2f} of etcd's ({ratios[0]:.2f} to {ratios[-1]:.2f})"
                yield f"{measurement:44} {product:12} {median:10.2f} {name:10} {spread}"


def main() -> None:
    """Parse the command line, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(description="The store beside etcd and stock PySyncObj.")
    parser.add_argument("--quick", action="store_true", help="a few minutes: fewer clients, watchers, kills, objects")
    parser.add_argument(
        "--only", action="append", choices=tuple(plan_measurements(QUICK)), metavar="PART", help="of %(choices)s"
    )
    parser.add_argument("--product", action="append", choices=sorted(PRODUCTS))
    parser.add_argument("--rounds", type=int, default=1, help="of each measurement; then also ratios to etcd")
    parser.add_argument("--json", type=Path)
    arguments = parser.parse_args()
    names = arguments.product or [n for n in PRODUCTS if "etcd" not in n or shutil.which("etcd")]
    machine = f"{os.cpu_count()} cores, {platform.platform()}, Python {platform.python_version()}"
    print(machine)
    headers = ("per second", "median ms", "p95 ms", "p99 ms", "cpu/write", "MB")
    print(f"{'measurement':44} {'product':12} {' '.join(f'{h:>10}' for h in headers)} {'ratio':>8} {'load':>6}")
    parts = plan_measurements(QUICK if arguments.quick else FULL)
    measurements = [measurement for part in arguments.only or parts for measurement in parts[part]]
    rows = asyncio.run(run(names, measurements * arguments.rounds))
    if arguments.rounds > 1:
        print("", *compare_with_etcd(rows), sep="\n")
    if arguments.json:
        arguments.json.write_text(json.dumps({"machine": machine, "quick": arguments.quick, "rows": rows}, indent=2))


if __name__ == "__main__":
    main()
