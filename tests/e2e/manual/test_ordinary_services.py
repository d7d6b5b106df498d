"""Protect twenty Debian services that have no module, giving only the address, and cut the power of the Active."""

from collections.abc import Sequence

import pytest

from hasys.lab.shell import until
from tests.e2e.manual.ordinary_services import BATCHES, CLIENT_PACKAGES, ORIGIN_URL, Service
from tests.e2e.manual.servers import ADDRESSES, WAIT_SECONDS, Servers

pytestmark = [pytest.mark.lab, pytest.mark.long]

REPLICABLE_DIRECTORIES = ("/etc", "/srv", "/var/cache", "/var/lib", "/var/log", "/var/spool", "/var/www")


class Trial:
    """Takes a batch of services through the same stages. A service that fails a stage does not stop the others."""

    def __init__(self, servers: Servers, services: Sequence[Service]) -> None:
        self.servers = servers
        self.remaining = list(services)
        self.failures: dict[str, str] = {}
        self.virtual_ips = {service: f"192.0.2.{130 + n}" for n, service in enumerate(services)}

    def run(self, service: Service, machine: str, command: str, *, wait: bool = False) -> None:
        """Run a command. With ``wait``, repeat it until the service is ready for it."""
        outputs = []

        def attempt() -> bool:
            result = self.servers[machine].run(command, check=False)
            outputs.append(result.output)
            return result.status == 0

        try:
            if service in self.remaining:
                assert until(attempt, WAIT_SECONDS, command, every=1) if wait else attempt()
                print(f"{machine}# {command}\n{outputs[-1][-2000:]}", flush=True)
        except AssertionError, TimeoutError:
            journal = "\n".join(
                self.servers[name].run(f"journalctl -u {service.unit} -n 12 -o cat", check=False).output
                for name in ("n1", "n2")
                if self.servers[name].machine.on
            )
            self.failures[service.package] = f"{machine}# {command}\n{outputs[-1]}\n{journal}"
            print(f"FAILED {self.failures[service.package]}", flush=True)
            self.remaining.remove(service)

    def write(self, service: Service, host: str, key: str) -> None:
        if service.write:
            self.run(service, "w", f"HOST={host} KEY={key}; {service.write}", wait=True)
        self.read(service, host, key)

    def read(self, service: Service, host: str, key: str) -> None:
        self.run(service, "w", f"HOST={host} KEY={key}; {service.read}", wait=True)

    def protect(self, service: Service) -> None:
        command = f"hasys protect {service.unit} --address {self.virtual_ips[service]} --yes"
        if service.advice:
            self.run(
                service,
                "n1",
                f"! {command} 2>refusal && cat refusal && tr -s '\\n ' ' ' <refusal | grep '{service.advice}'",
            )
            self.read(service, ADDRESSES["n1"], "before")
            self.run(service, "n1", service.remedy)
            self.read(service, ADDRESSES["n1"], "before")
        self.run(service, "n1", command)


@pytest.mark.parametrize("services", BATCHES, ids=lambda services: f"from-{services[0].package}")
def test_service_answers_with_its_data_after_power_loss(servers: Servers, services: Sequence[Service]) -> None:
    packages = [name for service in services for name in (service.package, *service.recommended)]
    servers.boot("n1", "n2", software=packages, native_directories=REPLICABLE_DIRECTORIES)
    servers.boot("w", software=CLIENT_PACKAGES)
    servers["w"].run("systemd-run python3 -m http.server 8000 --directory /usr/share/doc")
    servers.wait_page(ORIGIN_URL, "html")
    trial = Trial(servers, services)
    for service in services:
        trial.run(service, "n1", f"set -e\n{service.setup}\nsystemctl restart {service.unit}")
        trial.write(service, ADDRESSES["n1"], "before")
    # So many services share the lab's processors, which a lease of one second does not allow for.
    servers.create_cluster(profile="wan")
    for service in services:
        trial.protect(service)
    for service in services:
        trial.write(service, trial.virtual_ips[service], "after")
        trial.run(service, "n1", f"hasys status {service.unit} -o json | grep '\"redundant\": true'", wait=True)

    servers["n1"].power_off()
    for service in services:
        for key in ("before", "after"):
            trial.read(service, trial.virtual_ips[service], key)

    for service in services:
        trial.run(service, "n2", f"hasys unprotect {service.unit} --yes")
        trial.read(service, ADDRESSES["n2"], "after")
    print("passed:", ", ".join(service.package for service in trial.remaining))
    assert not trial.failures, "\n\n".join(trial.failures.values())
