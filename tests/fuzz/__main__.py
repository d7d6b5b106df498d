"""Fuzz the decoders: ``make fuzz ARGS="--seconds 600 lease manifest"``. Without a target name, all targets run.

Fuzzing is coverage-guided if Atheris is installed. Otherwise, or with ``--hypothesis``, Hypothesis generates mutations
of valid inputs and random bytes, and shrinks a failing input automatically.

Inputs that reach new code are stored in out/fuzz/TARGET and reused by the next run. A failing input is written to
out/fuzz/TARGET-crash-... Minimize it and add it to tests/fuzz/regressions/TARGET together with the fix.
"""

import argparse
import importlib.util
import resource
import secrets
import signal
import subprocess
import sys
import time
from pathlib import Path

from hypothesis import HealthCheck, given, seed, settings

from tests.fuzz import scratch
from tests.fuzz.strategies import mutated, random_bytes
from tests.fuzz.targets import TARGETS

OUTPUT_DIR = Path("out/fuzz")
INPUT_TIMEOUT_SECONDS = 5
"""The time that one input may take on an otherwise idle machine."""
MEMORY_LIMIT_MIB = 1024
"""The memory limit of the entire fuzzer process."""
MAX_INPUT_BYTES = 8192
"""The size of the largest input that is tried."""


def fuzz_with_atheris(name: str, seconds: int, input_timeout: int) -> bool:
    """Fuzz one target with coverage guidance. Return false if the fuzzer found a failure."""
    cpu_start = _cpu_seconds(resource.RUSAGE_CHILDREN)
    corpus = OUTPUT_DIR / name
    corpus.mkdir(parents=True, exist_ok=True)
    for serial, sample in enumerate(TARGETS[name].seeds()):
        (corpus / f"seed-{serial}").write_bytes(sample)
    argv = [
        sys.executable, "-m", "tests.fuzz.atheris_runner", name, str(corpus), f"-max_total_time={seconds}",
        f"-timeout={input_timeout}", f"-rss_limit_mb={MEMORY_LIMIT_MIB}", f"-max_len={MAX_INPUT_BYTES}",
        f"-artifact_prefix={OUTPUT_DIR}/{name}-", "-verbosity=1", "-print_final_stats=1",
    ]  # fmt: skip
    log = OUTPUT_DIR / f"{name}.log"
    with log.open("w") as log_file:
        status = subprocess.run(argv, stdout=log_file, stderr=log_file, check=False).returncode
    lines = log.read_text(errors="replace").splitlines()
    stats = {k.strip(): v.strip() for k, _, v in (line.removeprefix("stat::").partition(":") for line in lines)}
    runs, memory = stats.get("number_of_executed_units", "?"), stats.get("peak_rss_mb", "?")
    cpu_used = _cpu_seconds(resource.RUSAGE_CHILDREN) - cpu_start
    summary = "found something" if status else "nothing found"
    print(f"{name}: {runs} inputs in {seconds} s ({cpu_used:.0f} s of processor), {memory} MiB, {summary}", flush=True)
    if status:
        print("\n".join(lines[-40:]))
    return status == 0


def fuzz_with_hypothesis(name: str, seconds: int, input_timeout: int) -> bool:
    """Fuzz one target with random inputs from Hypothesis, using a new seed for each batch. A failure is raised."""
    deadline, input_count, target = time.monotonic() + seconds, 0, TARGETS[name]
    cpu_start = _cpu_seconds(resource.RUSAGE_SELF)

    @settings(max_examples=500, deadline=1000 * input_timeout, database=None, suppress_health_check=list(HealthCheck))
    @given(mutated(target.seeds()) | random_bytes)
    def run_input(data: bytes) -> None:
        nonlocal input_count
        input_count += 1
        target.run(data)

    while time.monotonic() < deadline:
        seed(secrets.randbits(64))(run_input)()
    cpu_used = _cpu_seconds(resource.RUSAGE_SELF) - cpu_start
    print(
        f"{name}: {input_count} inputs of Hypothesis in {seconds} s ({cpu_used:.0f} s of processor), nothing found",
        flush=True,
    )
    return True


def _cpu_seconds(scope: int) -> float:
    """Return the CPU time used so far, which is the meaningful measure on a busy machine."""
    usage = resource.getrusage(scope)
    return usage.ru_utime + usage.ru_stime


def main() -> None:
    """Run the selected targets, and exit with status 1 if any of them found a failure."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=int, default=60, help="for each target")
    parser.add_argument("--hypothesis", action="store_true", help="not guided by coverage: inputs of Hypothesis")
    parser.add_argument(
        "--slowest", type=int, default=INPUT_TIMEOUT_SECONDS, help="seconds for one input; more on a busy machine"
    )
    parser.add_argument("targets", nargs="*", metavar="TARGET", help=", ".join(TARGETS))
    options = parser.parse_args()
    unknown = set(options.targets) - set(TARGETS)
    if unknown:
        parser.error(f"no target {', '.join(sorted(unknown))}; there are {', '.join(TARGETS)}")
    if not options.hypothesis and importlib.util.find_spec("atheris") is None:
        print("fuzz: Atheris is not installed, so the inputs come from Hypothesis, without guidance by coverage")
        options.hypothesis = True
    fuzzer = fuzz_with_hypothesis if options.hypothesis else fuzz_with_atheris
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(128 + signal.SIGTERM))  # Clean up after SIGTERM too.
    with scratch.directory():
        results = [fuzzer(name, options.seconds, options.slowest) for name in options.targets or TARGETS]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
