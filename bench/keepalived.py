"""Run Debian's keepalived in a lab, as a baseline for the failover benchmark and the lab's own tests.

There is one VRRP instance. It uses the highest priorities, because lower ones add a skew of up to a whole advertisement
interval. Preemption is off, because the address would otherwise move twice when a machine returns. All other settings
are the defaults. Intervals below one second use VRRP version 3, because version 2 counts in whole seconds.
"""

from collections.abc import Mapping

from hasys.lab.lab import Lab
from hasys.lab.machine import Machine

_CONFIG = """\
global_defs {{
  router_id {name}
  vrrp_version {version}
}}
vrrp_instance web {{
  state BACKUP
  interface eth0
  virtual_router_id 51
  priority {priority}
  advert_int {interval:g}
  nopreempt
  virtual_ipaddress {{
    {address} dev eth0
  }}
}}
"""

ROLE = "keepalived"
"""The process name to pass to :meth:`Machine.kill` and similar methods."""


def start(lab: Lab, machines: Mapping[str, int], address: str, interval: float) -> dict[str, Machine]:
    """Start machines that run keepalived and advertise every ``interval`` seconds.

    ``machines`` maps each machine name to its host number.
    """
    version = 2 if interval >= 1 else 3
    started = {}
    for rank, (name, host) in enumerate(machines.items()):
        config = lab.record.data / f"{name}.keepalived.conf"
        config.write_text(
            _CONFIG.format(name=name, version=version, priority=254 - rank, interval=interval, address=address),
            encoding="ascii",
        )
        config.chmod(0o600)
        command = ("keepalived", "--dont-fork", "--log-console", f"--use-file={config}")
        started[name] = lab.machine(name, host, command)
    return started
