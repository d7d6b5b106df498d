"""A private BIND name server that runs in a network namespace of a test."""

import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Self

from hasys.lab.shell import until

ZONE = "shop.test"
TSIG_KEY = """key "hasys" {
    algorithm hmac-sha256;
    secret "c2l4dGVlbiBieXRlcyBhcmUgZW5vdWdoIGhlcmU=";
};
"""
NAMED_CONF = """
include "{folder}/key";
options {{
    directory "{folder}"; pid-file none; session-keyfile none; managed-keys-directory "{folder}";
    listen-on {{ {address}; }}; listen-on-v6 {{ none; }};
    recursion no; dnssec-validation no; notify no; empty-zones-enable no;
}};
controls {{ }};
zone "{zone}" {{
    type primary; file "{folder}/zone"; update-policy {{ grant hasys subdomain www.{zone} ANY; }};
}};
"""
ZONE_RECORDS = f"""$TTL 30
@ IN SOA ns.{ZONE}. admin.{ZONE}. 1 3600 600 86400 30
@ IN NS ns.{ZONE}.
ns IN A 192.0.2.53
alias IN CNAME www.{ZONE}.
"""


class NameServer:
    """A name server for :data:`ZONE` that accepts updates to ``www`` if they are signed with the key."""

    def __init__(self, directory: Path, address: str, command_prefix: Sequence[str] = ()) -> None:
        """Write the configuration. ``command_prefix`` is the command that runs a program in the server's network."""
        self.address, self.directory, self._command_prefix = address, directory, command_prefix
        directory.mkdir()
        self.key = directory / "key"
        self.key.write_text(TSIG_KEY)
        self.key.chmod(0o600)
        (directory / "zone").write_text(ZONE_RECORDS)
        (directory / "named.conf").write_text(NAMED_CONF.format(folder=directory, address=address, zone=ZONE))
        self._process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop()

    def start(self) -> None:
        with (self.directory / "log").open("ab") as log:
            argv = [*self._command_prefix, "named", "-g", "-n", "1", "-c", str(self.directory / "named.conf")]
            self._process = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        until(lambda: self.query(ZONE, "SOA") != [], 20, "the name server to answer")

    def stop(self) -> None:
        """Stop the server gracefully, so that its journal is preserved."""
        if self._process is not None:
            self._process.terminate()
            self._process.wait(20)
            self._process = None

    def query(self, name: str, kind: str = "A") -> list[str]:
        """Return the sorted records for a name, or an empty list if the query fails."""
        argv = [
            *self._command_prefix,
            "dig",
            "-r",
            f"@{self.address}",
            "+tcp",
            "+tries=1",
            "+time=1",
            "+short",
            name,
            kind,
        ]
        result = subprocess.run(argv, capture_output=True, text=True, check=False, timeout=10)
        return [] if result.returncode else sorted(result.stdout.split("\n")[:-1])
