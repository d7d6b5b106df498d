"""The systemd services that belong to a machine rather than to an application."""

from fnmatch import fnmatchcase

_ESSENTIAL = "hasys* systemd-* ssh sshd dbus* networking NetworkManager* getty@* serial-getty@* user@* ifup@*"
_AUXILIARY = """
    *getty* ssh@* sshd@* cron crond anacron atd rc-local polkit* udisks2 upower acpid accounts-daemon packagekit snapd
    unattended-upgrades uuidd irqbalance tuned haveged rngd watchdog smartd smartmontools mdmonitor multipathd iscsid
    lvm2-* dm-event ModemManager wpa_supplicant dhcpcd* wicked* firewalld fail2ban crowdsec* auditd rsyslog syslog-ng
    chrony* ntp* nscd unscd nslcd sssd* winbind gssproxy rpcbind rpc-* epmd avahi-daemon cups* tailscaled cockpit*
    webmin docker containerd podman libvirtd virt*d corosync pacemaker keepalived qemu-guest-agent open-vm-tools
    vmtoolsd cloud-* amazon-ssm-agent google-* waagent walinuxagent puppet salt-minion bacula-fd bareos-f*
    zabbix-agent* *node?exporter telegraf collectd snmpd munin-node *nrpe* monit netdata datadog-agent* filebeat
    metricbeat fluent* promtail alloy wazuh-agent
"""
_MAIL_TRANSFER_AGENTS = "postfix postfix@* exim exim4 sendmail opensmtpd msmtpd nullmailer"


def is_machine_unit(unit: str) -> bool:
    """Return whether every node needs this service for itself, so that it cannot be protected."""
    return _matches(unit, _ESSENTIAL)


def serves_machine(unit: str) -> bool:
    """Return whether a service stays on each node unless the user names it, even if an application uses it."""
    return is_machine_unit(unit) or _matches(unit, _AUXILIARY)


def is_mail_transfer_agent(unit: str) -> bool:
    """Return whether this is a mail server, which most machines run only to send their own mail."""
    return _matches(unit, _MAIL_TRANSFER_AGENTS)


def _matches(unit: str, patterns: str) -> bool:
    return any(fnmatchcase(unit.removesuffix(".service"), pattern) for pattern in patterns.split())
