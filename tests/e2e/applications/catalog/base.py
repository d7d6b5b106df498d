"""The interface of an application under test, and the parts that the setup scripts share."""

from abc import ABC, abstractmethod

from tests.e2e.applications.browser import PASSWORD, Browser
from tests.e2e.applications.images import Software

JOB_TAG = "office-job"
"""Each application has a job that runs every minute, and logs its start and its success with this tag."""


class Application(ABC):
    """The client of an application."""

    software: Software

    def __init__(self, browser: Browser) -> None:
        self.browser = browser

    @abstractmethod
    def log_in(self) -> None:
        """Start the one session that all later requests use."""

    @abstractmethod
    def store(self, key: str) -> None:
        """Create a record and, if the application has uploads, upload a file."""

    @abstractmethod
    def verify(self, key: str) -> None:
        """Assert that the session is valid, and that everything stored under ``key`` is there."""


def mariadb(name: str) -> str:
    return (
        f'mariadb -e "create database {name} character set utf8mb4 collate utf8mb4_bin; '
        f"grant all on {name}.* to {name}@localhost identified by '{PASSWORD}'\""
    )


def postgresql(name: str) -> str:
    return (
        f"cd /; runuser -u postgres -- psql -c \"create user {name} password '{PASSWORD}'\" "
        f"-c \"create database {name} owner {name} encoding 'UTF8' template template0\""
    )


def cron_file(name: str, user: str, command: str) -> str:
    return f"echo '* * * * * {user} {_logged(command)}' >/etc/cron.d/{name}"


def crontab(user: str, command: str) -> str:
    return f"echo '* * * * * {_logged(command)}' | crontab -u {user} -"


def timer(name: str, user: str, command: str, requires: str = "") -> str:
    return f"""
cat >/etc/systemd/system/{name}.service <<'END'
[Unit]
Requires={requires}
After={requires}
[Service]
Type=oneshot
User={user}
ExecStart=/bin/sh -c '{_logged(command)}'
END
cat >/etc/systemd/system/{name}.timer <<'END'
[Timer]
OnCalendar=minutely
AccuracySec=1s
[Install]
WantedBy=timers.target
END
systemctl enable {name}.timer
"""


def _logged(command: str) -> str:
    return f"logger -t {JOB_TAG} started; {command} && logger -t {JOB_TAG} succeeded"
