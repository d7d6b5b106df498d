"""A lab machine that stands in for a Windows PC. It runs a copy of the Wine prefix that tools/wine.sh has built."""

import shutil
import subprocess
import tempfile
from pathlib import Path

from hasys.lab.shell import LabError, run
from tests.support.lab.instrumented import Lab

ROOT = Path("/opt/hasys-tests/windows")
SCRIPTS = r"C:\Program Files\hasys\Scripts"
TIMEOUT_SECONDS = 180.0


class WindowsMachine:
    def __init__(self, lab: Lab, name: str, host: int) -> None:
        directory = Path(tempfile.mkdtemp(prefix="machine-", dir=ROOT))
        lab.on_close(lambda: shutil.rmtree(directory, ignore_errors=True))
        self._prefix = directory / "prefix"
        run("cp", "-al", str(ROOT / "prefix"), str(self._prefix), timeout=TIMEOUT_SECONDS)
        for file in (*self._prefix.glob("*.reg"), *self._prefix.glob("wineserver")):  # Wine changes these in place.
            file.unlink()
            if file.suffix == ".reg":
                shutil.copy(ROOT / "prefix" / file.name, file)
        self.drive = self._prefix / "drive_c"
        self.machine = lab.machine(name, host)
        self.boot()

    def _in_wine(self, *argv: str) -> list[str]:
        return [str(ROOT / "env"), f"WINEPREFIX={self._prefix}", *argv]

    def boot(self) -> None:
        """Start Wine, which starts the automatic services."""
        self.machine.spawn(*self._in_wine("sh", "-c", "wineserver -p && wine wineboot")).wait(TIMEOUT_SECONDS)

    def shut_down(self) -> None:
        """End every Windows process. Wine saves the registry."""
        self.machine.run(*self._in_wine("sh", "-c", "wineserver -k; wineserver -w"), timeout=TIMEOUT_SECONDS)

    def run(self, *argv: str, status: int = 0, encoding: str = "utf-8", **environment: str) -> str:
        """Run a Windows program and return its output and errors. Raise unless it exits with ``status``."""
        command = self._in_wine(*(f"{name}={value}" for name, value in environment.items()), "wine", *argv)
        result = subprocess.run(
            self.machine.command(*command),
            input=b"",
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            timeout=TIMEOUT_SECONDS,
            check=False,
        )
        output = result.stdout.decode(encoding, "replace").replace("\r\n", "\n")
        if result.returncode != status:
            raise LabError(f"{' '.join(argv)}: exit {result.returncode}: {output}")
        return output

    def hasys(self, *argv: str, status: int = 0, encoding: str = "utf-8", **environment: str) -> str:
        return self.run(rf"{SCRIPTS}\hasys.exe", *argv, status=status, encoding=encoding, **environment)

    def python(self, *argv: str, status: int = 0, **environment: str) -> str:
        return self.run(rf"{SCRIPTS}\python.exe", *argv, status=status, **environment)
