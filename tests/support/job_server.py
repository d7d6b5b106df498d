"""A directory that stands for a server with scheduled jobs."""

from pathlib import Path

from hasys.comparison.machine import Machine
from hasys.config.state.quarantine import Quarantine
from hasys.features.protect.steps.services.job_search import find_jobs
from hasys.model.scheduled_jobs import JobPlan, JobScope
from hasys.resources.scheduled_jobs.job_files import JobFiles

GATE = "/etc/hasys-jobs/shop/gate || exit 0; "
SHOP = JobScope(
    ("nginx.service", "mariadb.service"),
    ("root", "www-data"),
    ("/var/www", "/var/lib/mysql", "/etc/letsencrypt"),
    ("shop",),
)


class Server:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.calls: list[str] = []
        self.files = self.open("shop")
        self.write("/etc/debian_version", "12\n")
        self.install("base-files", {})

    def open(self, group: str) -> JobFiles:
        machine = Machine(str(self.root))
        return JobFiles(
            group, self.root / "quarantine", machine, lambda *words, **_: self.calls.append(" ".join(words))
        )

    def write(self, name: str, text: str) -> None:
        path = self.files.path(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(text.encode(errors="surrogateescape"))
        path.chmod(0o755 if text.startswith("#!") else 0o644)

    def install(self, package: str, files: dict[str, str]) -> None:
        stanza = f"Package: {package}\nStatus: install ok installed\nArchitecture: all\nVersion: 1\nConffiles:\n"
        stanza += "".join(f" {name} 0\n" for name in files if name.startswith("/etc/")) + "\n"
        self.write("/var/lib/dpkg/status", self.files.read("/var/lib/dpkg/status") + stanza)
        self.write(f"/var/lib/dpkg/info/{package}.list", "".join(f"{name}\n" for name in ("/.", *files)))
        for name, text in files.items():
            self.write(name, text)

    def add_timer(self, timer: str = "OnCalendar=daily", service: str = "Requires=mariadb.service") -> None:
        self.write("/etc/systemd/system/dump.timer", f"[Timer]\n{timer}\n")
        self.write("/etc/systemd/system/dump.service", f"[Unit]\n{service}\n")
        self.write("/etc/systemd/system/timers.target.wants/dump.timer", "")

    def find(self, add: tuple[str, ...] = (), skip: tuple[str, ...] = ()) -> JobPlan:
        return find_jobs(SHOP, add, skip, group="shop", root=str(self.root))

    def snapshot(self) -> dict[Path, tuple[int, bytes]]:
        return {
            path: (path.lstat().st_mode, path.read_bytes()) for path in self.root.glob("etc/**/*") if path.is_file()
        }

    def quarantined(self) -> list[str]:
        return [entry.origin.path for entry in Quarantine(self.root / "quarantine").entries()]


def add_each_kind(server: Server) -> None:
    server.add_timer()
    server.write(
        "/etc/crontab", "# \udcb9\udce9\n5 3 * * * root run-parts /etc/cron.daily\n1 2 * * *\troot\tmysqldump x\n"
    )
    server.write("/etc/cron.d/shop", "MAILTO=ops\n* * * * * www-data a; b%input\n@reboot www-data c\n")
    server.write("/etc/cron.daily/shop", "#!/usr/bin/perl\nunlink '/var/www/old';\n")
    server.write("/etc/logrotate.d/shop", "/var/www/logs/*.log {\n  daily\n}\n")
    server.write("/srv/deployed", "@daily www-data linked\n")
    server.files.path("/etc/cron.d/linked").symlink_to("../../srv/deployed")
