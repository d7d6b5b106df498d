"""Machines of the lab that systemd runs, as it runs the machines of operators: the real one, as process 1.

It has none of the units of this computer, only empty targets of the names that hasys's units mention, and what is
installed there. Its folder of units is on the machine's disk, so it outlives a boot.

A ``whole`` machine is like a server of its own, on which the packages of this computer have just been installed: their
services are there and wait to be enabled, and whatever is written below /etc, /srv or /var/lib stays on its disk.
"""

from __future__ import annotations

from hasys.lab.cluster import Cluster, hasys_command
from hasys.lab.lab import Lab
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until

SYSTEMD = "/usr/lib/systemd/systemd"
UNIT = "LAB_UNIT"
"""Variable with the name of the service in every service of such a machine."""
DOWN = "down.target"
"""Isolated, it stops every service in the order of a shutdown; the machine itself stays."""

_BOOT_SCRIPT = f"""
set -e
disk=$1/$(hostname) log=$1/$(hostname).log
mkdir -p /run/targets "$disk/systemd/system/service.d"
for target in sysinit basic local-fs network-pre network network-online multi-user shutdown; do
  printf '[Unit]\\nDefaultDependencies=no\\n' >/run/targets/$target.target
done
ln -s multi-user.target /run/targets/default.target
printf '[Unit]\\nDefaultDependencies=no\\nAllowIsolate=yes\\n' >/run/targets/{DOWN}
printf '[Service]\\nStandardOutput=append:%s\\nStandardError=inherit\\nEnvironment={UNIT}=%%n\\n' "$log" \\
  >"$disk/systemd/system/service.d/log.conf"
if [ "$2" = whole ]; then
  echo BindReadOnlyPaths= >>"$disk/systemd/system/service.d/log.conf"  # some want /dev/log, which is not there
  for path in /etc /home /opt /root /srv /usr/local /var/cache /var/lib /var/log /var/mail /var/spool /var/www; do
    [ -d $path ] || continue
    own=$disk/own/$(echo $path | tr / -)
    if [ ! -d "$own" ]; then
      mkdir -p "$own" "$own.work"
      chown --reference=$path "$own"
      chmod --reference=$path "$own"
    fi
    mount -t overlay -o "lowerdir=$path,upperdir=$own,workdir=$own.work" overlay $path
  done
  hostname >/etc/hostname
  # Else who looks itself up waits for a name server.
  printf '127.0.0.1 localhost\\n127.0.1.1 %s\\n' "$(hostname)" >/etc/hosts
  touch "$disk/folders"
  while read -r path; do mount --bind "$disk/own/$(echo "$path" | tr / -).disk" "$path"; done <"$disk/folders"
  find /usr/lib/systemd/system -maxdepth 1 ! -type d -exec cp -an -t /run/targets {{}} +
  mkdir /run/generators  # of packages; those of systemd would read what this computer mounts
  find /usr/lib/systemd/system-generators -type f ! -name 'systemd-*' -exec cp -at /run/generators {{}} +
  systemd-tmpfiles --create --prefix=/run --prefix=/var/run || true
fi
mount --bind "$disk/systemd" /etc/systemd
mount --bind /run/targets /usr/lib/systemd/system
mount -t tmpfs tmpfs /usr/lib/systemd/system-generators
[ ! -d /run/generators ] || cp -a /run/generators/. /usr/lib/systemd/system-generators
exec env -i container=lab PATH="$PATH" {SYSTEMD} --log-target=console --show-status=no
"""
"""PID 1 of a machine, after what the lab itself mounts. Arguments: the folder of all machines' disks, and ``whole``."""


class NoSystemd(LabError):
    """This computer lets no systemd be process 1 of a namespace."""


def boot(disks: str, *, whole: bool = False) -> tuple[str, ...]:
    """The command that is PID 1 of a machine; words after it mean nothing."""
    return ("sh", "-c", _BOOT_SCRIPT, "boot", disks, "whole" if whole else "")


def start(cluster: Cluster, *, whole: bool = False) -> None:
    """Switch every machine of a cluster on, and make its member a service there. Raises :class:`LabError`."""
    cluster.start(pid1=True, prefix=boot(str(cluster.lab.record.data), whole=whole))
    for name in cluster.members:
        machine = cluster.machine(name)
        wait_booted(machine)
        config = str(cluster.folder / name / "node.yaml")
        output = machine.run(*hasys_command(), "install", "--config", config, "--start", timeout=120)
        if f"hasys-demo-{name}.service runs" not in output:
            raise LabError(f"install on {name}: {output.strip()}")


def bare(lab: Lab, name: str, host: int, *, whole: bool = False) -> Machine:
    """A machine on which hasys is installed and nothing else was done: with an /etc/hasys of its own, on its disk."""
    machine = lab.machine(name, host, boot(str(lab.record.data), whole=whole), pid1=True)
    wait_booted(machine)
    config_dir = machine.disk / "hasys"
    machine.run("sh", "-c", f"mkdir -p /etc/hasys {config_dir} && mount --bind {config_dir} /etc/hasys")
    return machine


def disk_at(machine: Machine, path: str) -> None:
    """A folder of a ``whole`` machine becomes a disk of its own, with the files that are there: what keeps data has a
    real file system below it, not the layers that the machine's other folders are made of."""
    backing_dir = machine.disk / "own" / f"{path.replace('/', '-')}.disk"
    script = 'mkdir -p "$1" "$2" && cp -a "$1/." "$2" && mount --bind "$2" "$1" && echo "$1" >>"$3"'
    machine.run("sh", "-ec", script, "disk", path, str(backing_dir), str(machine.disk / "folders"), timeout=120)


def wait_booted(machine: Machine, timeout: float = 20.0) -> None:
    """Wait until systemd takes orders. Raises :class:`NoSystemd` where this computer lets none run."""
    try:
        until(lambda: _is_systemd_responding(machine), timeout, f"systemd of {machine.name}")
    except TimeoutError:
        if "Failed to" in machine.tail() or not machine.on:
            raise NoSystemd(f"systemd cannot be process 1 of a namespace here: {machine.tail(1)}") from None
        raise


def _is_systemd_responding(machine: Machine) -> bool:
    try:
        return machine.run("systemctl", "show", "--property=Version", "--value").strip() != ""
    except LabError:
        return False
