"""Lab machines that run a real systemd as PID 1, like production servers.

Such a machine has none of the host's units. It has empty targets with the names that the hasys units refer to, and the
units that are installed on it. Its unit directory is on the machine's disk and survives a reboot.

A ``whole`` machine resembles a separate server on which the host's packages have just been installed. Their services
are present but not enabled, and files written below /etc, /srv or /var/lib stay on the machine's disk.
"""

from hasys.lab.cluster import Cluster, hasys_command
from hasys.lab.lab import Lab
from hasys.lab.machine import Machine
from hasys.lab.shell import LabError, until

SYSTEMD = "/usr/lib/systemd/systemd"
UNIT = "LAB_UNIT"
"""The environment variable that holds the unit's name in every service of such a machine."""
DOWN = "down.target"
"""Isolating this target stops all services in shutdown order, while the machine stays on."""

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
  # Some units mount /dev/log, which is not there. Those of hasys keep their mounts, which may hold hasys itself.
  printf '[Service]\\nBindReadOnlyPaths=\\n' >"$disk/systemd/system/service.d/mounts.conf"
  mkdir -p /run/targets/hasys-.service.d
  ln -sf /dev/null /run/targets/hasys-.service.d/mounts.conf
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
for path in /etc/dpkg/dpkg.cfg.d /etc/apt/apt.conf.d; do  # 'hasys install' writes hooks there
  [ "$2" = whole ] || [ ! -d $path ] || mount -t tmpfs tmpfs $path
done
for path in /usr/lib/python3*/site-packages/dnf-plugins; do
  [ ! -d "$path" ] || mount -t tmpfs tmpfs "$path"
done
mount --bind "$disk/systemd" /etc/systemd
mount --bind /run/targets /usr/lib/systemd/system
mount -t tmpfs tmpfs /usr/lib/systemd/system-generators
[ ! -d /run/generators ] || cp -a /run/generators/. /usr/lib/systemd/system-generators
exec env -i container=lab PATH="$PATH" {SYSTEMD} --log-target=console --show-status=no
"""
"""The script that a machine runs as PID 1 after the lab's own mounts.

Its arguments are the directory of all machines' disks and, optionally, ``whole``.
"""


class NoSystemd(LabError):
    """This host does not allow systemd to run as PID 1 of a namespace."""


def boot(disks: str, *, whole: bool = False) -> tuple[str, ...]:
    """Return the command that boots systemd as PID 1 of a machine. Arguments appended to it are ignored."""
    return ("sh", "-c", _BOOT_SCRIPT, "boot", disks, "whole" if whole else "")


def start(cluster: Cluster, *, whole: bool = False) -> None:
    """Power on every machine of a cluster and install its member as a service. Raises :class:`LabError`."""
    cluster.start(pid1=True, prefix=boot(str(cluster.lab.record.data), whole=whole))
    for name in cluster.members:
        machine = cluster.machine(name)
        wait_booted(machine)
        config = str(cluster.folder / name / "node.yaml")
        output = machine.run(*hasys_command(), "install", "--config", config, "--start", timeout=120)
        state = machine.run("systemctl", "show", "--property=ActiveState", "--value", f"hasys-demo-{name}.service")
        if state.strip() != "active":
            raise LabError(f"hasys install failed on {name}: {output.strip()}")


def bare(lab: Lab, name: str, host: int, *, whole: bool = False) -> Machine:
    """Boot a machine that has hasys installed but not configured, with its own /etc/hasys on its disk."""
    machine = lab.machine(name, host, boot(str(lab.record.data), whole=whole), pid1=True)
    wait_booted(machine)
    config_dir = machine.disk / "hasys"
    machine.run("sh", "-c", f"mkdir -p /etc/hasys {config_dir} && mount --bind {config_dir} /etc/hasys")
    return machine


def disk_at(machine: Machine, path: str) -> None:
    """Turn a directory of a ``whole`` machine into a separate disk, keeping its files.

    Data then lives on a real file system and not on the overlay that backs the machine's other directories.
    """
    backing_dir = machine.disk / "own" / f"{path.replace('/', '-')}.disk"
    script = 'mkdir -p "$1" "$2" && cp -a "$1/." "$2" && mount --bind "$2" "$1" && echo "$1" >>"$3"'
    machine.run("sh", "-ec", script, "disk", path, str(backing_dir), str(machine.disk / "folders"), timeout=120)


def wait_booted(machine: Machine, timeout: float = 20.0) -> None:
    """Wait until systemd accepts commands. Raises :class:`NoSystemd` if this host cannot run it."""
    try:
        until(lambda: _is_systemd_responding(machine), timeout, f"systemd of {machine.name}")
    except TimeoutError:
        if "Failed to" in machine.tail() or not machine.on:
            raise NoSystemd(f"systemd cannot run as PID 1 of a namespace on this host: {machine.tail(1)}") from None
        raise


def _is_systemd_responding(machine: Machine) -> bool:
    try:
        return machine.run("systemctl", "show", "--property=Version", "--value").strip() != ""
    except LabError:
        return False
