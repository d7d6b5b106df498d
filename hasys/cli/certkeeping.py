"""A member looks after its own certificate: where the authority's folder lies beside its own, as 'hasys init' leaves
it, it renews the certificate; else it says for weeks that somebody must.

The process that watches asks the clock and a small file. What is to be done is a command of its own, 'hasys cert keep',
so that no running process holds the library of certificates.
"""

from __future__ import annotations

import datetime
import json
import math
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from hasys.config import NodeConfig
from hasys.files import replace_file
from hasys.model.errors import ConfigRefused
from hasys.validity import Validity, read_validity

SECONDS_PER_DAY = 86_400.0
WARNING_DAYS = (60, 30, 14, 7, 3, 2, 1, 0)
"""Days before the end at which it is said again."""
CHECK_INTERVAL_SECONDS = 5.0
"""Seconds between two looks at the clock: it may be set."""
RETRY_SECONDS = 60.0
"""Seconds after an attempt that failed: no leader, no room on the disk."""


@dataclass(frozen=True, slots=True)
class ExpiryReport:
    """What the cluster was told last."""

    ends: float
    stage: int
    """How many of :data:`WARNING_DAYS` had begun."""


def effective_validity(config: NodeConfig) -> Validity:
    """The validity of what the member shows, which ends with its authority. Raises ``ConfigRefused``."""
    node_period, ca_period = read_validity(config.certificate), read_validity(config.ca)
    return Validity(node_period.not_before, min(node_period.not_after, ca_period.not_after))


def warning_stage(expires_at: float, now: float) -> int:
    """How many of :data:`WARNING_DAYS` have begun."""
    return sum(expires_at - now <= days * SECONDS_PER_DAY for days in WARNING_DAYS)


def is_action_due(period: Validity, report: ExpiryReport | None, now: float) -> bool:
    """Is there anything to do or to say? Nothing by a clock that is wrong."""
    if now < period.not_before:
        return False
    if report is None or report.ends != period.not_after:
        return report is not None or warning_stage(period.not_after, now) > 0
    return warning_stage(period.not_after, now) > report.stage


def find_local_ca(config: NodeConfig) -> Path | None:
    """The folder with the authority's key, if this machine has it."""
    directory = config.path.parent.parent / "ca"
    return directory if (directory / "ca.key").is_file() else None


def read_report(config: NodeConfig) -> ExpiryReport | None:
    try:
        data = json.loads(_report_path(config).read_text("utf-8"))
        return ExpiryReport(float(data["ends"]), int(data["stage"]))
    except (OSError, ValueError, KeyError, TypeError):
        return None


def write_report(config: NodeConfig, report: ExpiryReport) -> None:
    """Raises ``OSError``."""
    config.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)  # who does not vote may have none yet
    replace_file(_report_path(config), json.dumps(asdict(report)).encode())


def renew_and_report(
    config: NodeConfig,
    renew: Callable[[Path, Path, Path, Path], None],
    send_report: Callable[[datetime.datetime, int, bool], None],
) -> None:
    """Renew the certificate if the authority's key is here, by ``renew`` (certificate, key, file of the authority, its
    folder), and ``send_report`` the cluster until when it lasts (end, days, whether it was renewed). What they raise leaves it
    due."""
    now, report, period = time.time(), read_report(config), effective_validity(config)
    can_extend = read_validity(config.ca).not_after > max(
        now, period.not_after
    )  # no certificate outlives its authority
    if warning_stage(period.not_after, now) and can_extend and (ca_dir := find_local_ca(config)) is not None:
        report = ExpiryReport(period.not_after, warning_stage(period.not_after, now))
        write_report(config, report)  # should nobody be there now to hear of the new one
        renew(config.certificate, config.key, config.ca, ca_dir)
        client_dir = ca_dir.parent / "client"
        if (client_dir / "client.crt").is_file():  # as old as the member's own
            renew(client_dir / "client.crt", client_dir / "client.key", client_dir / "ca.crt", ca_dir)
        period = effective_validity(config)
    expires_at = datetime.datetime.fromtimestamp(period.not_after, datetime.UTC)
    renewed = report is not None and period.not_after > report.ends
    days = math.floor((period.not_after - now) / SECONDS_PER_DAY)
    if not renewed:
        problem = f"ends in {days} days" if days >= 0 else "has ended, and the other members refuse it"
        advice = f"hasys cert renew {config.path.parent} --ca DIR, where the authority's key is"
        print(
            f"the certificate of {config.name} {problem} ({expires_at:%Y-%m-%d}): {advice}", file=sys.stderr, flush=True
        )
    send_report(expires_at, days, renewed)
    write_report(config, ExpiryReport(period.not_after, warning_stage(period.not_after, now)))


def _report_path(config: NodeConfig) -> Path:
    return config.data_dir / "certificate.told"


def start_watcher(config: NodeConfig, command: Sequence[str]) -> None:
    """Run the command whenever something is due, for as long as this process lives."""
    threading.Thread(target=_watch_loop, args=(config, command), name="certificate", daemon=True).start()


def _watch_loop(config: NodeConfig, command: Sequence[str]) -> None:
    while True:
        time.sleep(CHECK_INTERVAL_SECONDS)
        with suppress(ConfigRefused, OSError):
            if is_action_due(effective_validity(config), read_report(config), time.time()):
                result = subprocess.run(command, stdin=subprocess.DEVNULL, stdout=sys.stderr, check=False)
                time.sleep(0 if result.returncode == 0 else RETRY_SECONDS)
