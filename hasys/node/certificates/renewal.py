"""Automatic renewal of a member's own certificate.

If no server renews it in time, the member warns for weeks that an administrator must do so.

The watching process only reads the clock and small files. The work itself runs as a separate command,
``hasys cluster cert keep``, so that no long-running process has to load the cryptography library.
"""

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
from hasys.model.certificate_names import FIXED
from hasys.model.errors import ConfigRefused, HasysError
from hasys.util import commands
from hasys.util.certificate_validity import (
    LIFETIME_POLICY,
    Validity,
    is_same_cluster,
    read_attribute,
    read_subjects,
    read_validity,
)
from hasys.util.credentials import Credentials
from hasys.util.files import lock_directory, replace_file

SECONDS_PER_DAY = 86_400.0
WARNING_DAYS = (60, 30, 14, 7, 3, 2, 1, 0)
"""The days before expiry on which the warning is repeated. Each entry begins a new warning stage."""
CHECK_INTERVAL_SECONDS = 5.0
"""Interval between two checks. The clock is polled because it can be changed at any time."""
COMMAND_TIMEOUT_SECONDS = 900.0
RETRY_SECONDS = 60.0
"""The longest delay between two attempts if the certificate has expired or a report is due."""
REPLACEMENT_SECONDS = 900.0
"""The time for which a member that trusts two CAs leaves its files to the command that replaces the CA."""
MAX_RETRY_SECONDS = 6 * 3600.0
"""The longest delay otherwise. A cluster whose CA key is kept elsewhere fails every attempt for months."""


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


def is_report_due(period: Validity, report: ExpiryReport | None, now: float) -> bool:
    """Return whether it is time to report the expiry or the renewal of the member's certificate to the cluster.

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


def member_credentials(config: NodeConfig) -> dict[str, Credentials]:
    """Return the member's files, and those of its administrator if this machine has them, by kind."""
    client = Credentials.in_directory(config.path.parent.parent / "client", "client")
    has_client = os.access(client.key, os.R_OK) and all(
        is_same_cluster(config.ca, file) for file in (client.ca, client.certificate)
    )
    return {
        "node": Credentials(config.ca, config.certificate, config.key),
        **({"client": client} if has_client else {}),
    }


def is_renewal_due(config: NodeConfig) -> bool:
    """Return whether any of the member's certificates should be renewed. Raises ``ConfigRefused``."""
    return any(
        files.is_due() and read_attribute(files.certificate, LIFETIME_POLICY) != FIXED
        for files in member_credentials(config).values()
    )


def finish_interrupted_renewal(config: NodeConfig) -> None:
    """Make each key match its certificate again after a crash between their renames."""
    for files in member_credentials(config).values():
        with suppress(OSError):  # Loading the files reports the problem.
            if files.is_switching():
                with lock_directory(files.directory):
                    files.finish_switch()


def read_expiry_report(config: NodeConfig) -> ExpiryReport | None:
    """Return the last expiry report, or None if its file is missing or unreadable."""
    try:
        data = json.loads(_report_path(config).read_text("utf-8"))
        return ExpiryReport(float(data["ends"]), int(data["stage"]))
    except OSError, ValueError, KeyError, TypeError:
        return None


def write_expiry_report(config: NodeConfig, report: ExpiryReport) -> None:
    """Save the expiry report in the data directory. Raises ``OSError``."""
    config.data_dir.mkdir(mode=0o700, parents=True, exist_ok=True)  # A non-voter may not have one yet.
    replace_file(_report_path(config), json.dumps(asdict(report)).encode())


def renew_and_report(
    config: NodeConfig,
    renew: Callable[[], None],
    send_report: Callable[[datetime.datetime, int, bool], None],
) -> None:
    """Renew the certificates if that is due, and then report the expiry date if that is due.

    ``send_report`` receives the expiry time, the remaining days, and whether the certificate was renewed. If either
    callback raises an error, its work remains due.
    """
    if is_renewal_due(config):
        if read_expiry_report(config) is None:
            with suppress(OSError):  # With this record, the renewal is reported even if reporting fails now.
                write_expiry_report(config, ExpiryReport(effective_validity(config).not_after, 0))
        try:
            renew()
        except HasysError as error:
            print(f"cannot renew the certificates of {config.name} yet: {error}", file=sys.stderr, flush=True)
    now, report, period = time.time(), read_expiry_report(config), effective_validity(config)
    if not is_report_due(period, report, now):
        return
    expires_at = datetime.datetime.fromtimestamp(period.not_after, datetime.UTC)
    renewed = report is not None and period.not_after > report.ends
    days = math.floor((period.not_after - now) / SECONDS_PER_DAY)
    if not renewed:
        problem = f"expires in {days} days" if days >= 0 else "has expired, unless the clock is ahead"
        advice = f"run 'hasys cluster cert renew --member {config.name}' on the machine that has the CA key"
        print(
            f"the certificate of {config.name} {problem} ({expires_at:%Y-%m-%d}): {advice}", file=sys.stderr, flush=True
        )
    send_report(expires_at, days, renewed)
    write_expiry_report(config, ExpiryReport(period.not_after, expiry_warning_stage(period.not_after, now)))


def _report_path(config: NodeConfig) -> Path:
    return config.data_dir / "certificate.told"


def start_watcher(config: NodeConfig, command: Sequence[str]) -> None:
    """Start a daemon thread that runs ``command`` whenever a renewal or a report is due."""
    finish_interrupted_renewal(config)
    threading.Thread(target=_watch_loop, args=(config, command), name="certificate", daemon=True).start()
    if not config.me.has_store:
        from hasys.api.join.certificate_channel import ChannelServer

        server = ChannelServer(config)
        for address in config.me.addresses:
            threading.Thread(target=server.listen, args=(address,), name="certificate", daemon=True).start()


def _watch_loop(config: NodeConfig, command: Sequence[str]) -> None:
    schedule = RenewalSchedule()
    while True:
        time.sleep(CHECK_INTERVAL_SECONDS)
        schedule.run_if_due(config, command)


class RenewalSchedule:
    """Runs one member's command while something is due, with growing pauses."""

    def __init__(self) -> None:
        self._last_attempt, self._delay = -math.inf, 0.0

    def run_if_due(self, config: NodeConfig, command: Sequence[str]) -> None:
        with suppress(ConfigRefused, OSError):
            finish_interrupted_renewal(config)
            period, now = effective_validity(config), time.time()
            is_urgent = period.not_after < now or is_report_due(period, read_expiry_report(config), now)
            if not is_urgent and not is_renewal_due(config):
                self._delay = 0.0
            elif time.monotonic() - self._last_attempt >= min(self._delay, RETRY_SECONDS if is_urgent else math.inf):
                self._attempt(config, command, is_urgent=is_urgent)

    def _attempt(self, config: NodeConfig, command: Sequence[str], *, is_urgent: bool) -> None:
        is_replacing = any(len(read_subjects(files.ca)) > 1 for files in member_credentials(config).values())
        if is_replacing and not is_urgent and self._delay < REPLACEMENT_SECONDS:
            self._delay = REPLACEMENT_SECONDS
        else:
            with suppress(commands.CommandError):  # The command has logged its error.
                commands.run(
                    command, timeout=COMMAND_TIMEOUT_SECONDS, capture=False, merge_stderr=True, environment=os.environ
                )
            self._delay = min(MAX_RETRY_SECONDS, max(CHECK_INTERVAL_SECONDS, 2 * self._delay))
        self._last_attempt = time.monotonic()
