"""Automatic renewal of a member's own certificate.

If the CA directory is next to the member's directory, where ``hasys init`` puts it, the member renews its certificate.
Otherwise it warns for weeks that an administrator must do so.

The watching process only reads the clock and small files. The work itself runs as a separate command,
``hasys cert keep``, so that no long-running process has to load the cryptography library.
"""

from __future__ import annotations

import datetime
import json
import math
import os
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path

from hasys.config import NodeConfig
from hasys.model.errors import ConfigRefused
from hasys.util import commands
from hasys.util.certificate_validity import Validity, read_validity
from hasys.util.files import replace_file

SECONDS_PER_DAY = 86_400.0
WARNING_DAYS = (60, 30, 14, 7, 3, 2, 1, 0)
"""The days before expiry on which the warning is repeated. Each entry begins a new warning stage."""
CHECK_INTERVAL_SECONDS = 5.0
"""Interval between two checks. The clock is polled because it can be changed at any time."""
COMMAND_TIMEOUT_SECONDS = 900.0
RETRY_SECONDS = 60.0
"""Delay after a failed attempt, for example because there was no leader or the disk was full."""


@dataclass(frozen=True, slots=True)
class ExpiryReport:
    """The certificate expiry that this member last reported to the cluster.

    ``ends`` is the expiry time in Unix seconds. The field names are the JSON keys of the ``certificate.told`` file.
    """

    ends: float
    stage: int
    """The number of stages in :data:`WARNING_DAYS` that had begun."""


def effective_validity(config: NodeConfig) -> Validity:
    """Return the validity period of the member's certificate, which ends no later than that of the CA.

    Raises ``ConfigRefused`` if a certificate cannot be read.
    """
    node_period, ca_period = read_validity(config.certificate), read_validity(config.ca)
    return Validity(node_period.not_before, min(node_period.not_after, ca_period.not_after))


def expiry_warning_stage(expires_at: float, now: float) -> int:
    """Return how many of the certificate expiry warning thresholds in :data:`WARNING_DAYS` ``now`` has reached."""
    return sum(expires_at - now <= days * SECONDS_PER_DAY for days in WARNING_DAYS)


def is_renewal_or_report_due(period: Validity, report: ExpiryReport | None, now: float) -> bool:
    """Return whether it is time to renew the member's certificate or to report its expiry to the cluster.

    Nothing is due while the clock is before the start of the validity period, because such a clock is wrong.
    """
    if now < period.not_before:
        return False
    if report is None or report.ends != period.not_after:
        return report is not None or expiry_warning_stage(period.not_after, now) > 0
    return expiry_warning_stage(period.not_after, now) > report.stage


def find_local_ca(config: NodeConfig) -> Path | None:
    """Return the CA directory if this machine has the CA key, and None otherwise."""
    directory = config.path.parent.parent / "ca"
    return directory if (directory / "ca.key").is_file() else None


def read_expiry_report(config: NodeConfig) -> ExpiryReport | None:
    """Return the last expiry report, or None if its file is missing or unreadable."""
    try:
        data = json.loads(_report_path(config).read_text("utf-8"))
        return ExpiryReport(float(data["ends"]), int(data["stage"]))
    except (OSError, ValueError, KeyError, TypeError):
        return None


def write_expiry_report(config: NodeConfig, report: ExpiryReport) -> None:
    """Save the expiry report in the data directory. Raises ``OSError``."""
    config.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)  # A non-voter may not have one yet.
    replace_file(_report_path(config), json.dumps(asdict(report)).encode())


def renew_and_report(
    config: NodeConfig,
    renew: Callable[[Path, Path, Path, Path], None],
    send_report: Callable[[datetime.datetime, int, bool], None],
) -> None:
    """Renew the certificate if that is due and the CA key is available, then report the expiry date.

    ``renew`` receives the paths of the certificate, the key, the CA certificate and the CA directory. ``send_report``
    receives the expiry time, the remaining days, and whether the certificate was renewed. If either callback raises an
    error, the work remains due.
    """
    now, report, period = time.time(), read_expiry_report(config), effective_validity(config)
    can_extend = read_validity(config.ca).not_after > max(now, period.not_after)  # No certificate outlives its CA.
    if expiry_warning_stage(period.not_after, now) and can_extend and (ca_dir := find_local_ca(config)) is not None:
        report = ExpiryReport(period.not_after, expiry_warning_stage(period.not_after, now))
        write_expiry_report(config, report)  # If reporting fails now, the renewal is reported later.
        renew(config.certificate, config.key, config.ca, ca_dir)
        client_dir = ca_dir.parent / "client"
        if (client_dir / "client.crt").is_file():  # It is as old as the member's certificate.
            renew(client_dir / "client.crt", client_dir / "client.key", client_dir / "ca.crt", ca_dir)
        period = effective_validity(config)
    expires_at = datetime.datetime.fromtimestamp(period.not_after, datetime.UTC)
    renewed = report is not None and period.not_after > report.ends
    days = math.floor((period.not_after - now) / SECONDS_PER_DAY)
    if not renewed:
        problem = f"expires in {days} days" if days >= 0 else "has expired, and the other members reject it"
        advice = f"run 'hasys cert renew {config.path.parent} --ca DIR' on the machine that has the CA key"
        print(
            f"the certificate of {config.name} {problem} ({expires_at:%Y-%m-%d}): {advice}", file=sys.stderr, flush=True
        )
    send_report(expires_at, days, renewed)
    write_expiry_report(config, ExpiryReport(period.not_after, expiry_warning_stage(period.not_after, now)))


def _report_path(config: NodeConfig) -> Path:
    return config.data_dir / "certificate.told"


def start_watcher(config: NodeConfig, command: Sequence[str]) -> None:
    """Start a daemon thread that runs ``command`` whenever a renewal or a report is due."""
    threading.Thread(target=_watch_loop, args=(config, command), name="certificate", daemon=True).start()


def _watch_loop(config: NodeConfig, command: Sequence[str]) -> None:
    while True:
        time.sleep(CHECK_INTERVAL_SECONDS)
        if not run_if_due(config, command):
            time.sleep(RETRY_SECONDS)


def run_if_due(config: NodeConfig, command: Sequence[str]) -> bool:
    """Run ``command`` if a renewal or a report is due. Return False if it ran and failed."""
    with suppress(ConfigRefused, OSError):
        if is_renewal_or_report_due(effective_validity(config), read_expiry_report(config), time.time()):
            try:
                commands.run(
                    command, timeout=COMMAND_TIMEOUT_SECONDS, capture=False, merge_stderr=True, environment=os.environ
                )
            except commands.CommandError:
                return False
    return True
