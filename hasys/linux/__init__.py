"""Interfaces to the Linux kernel and to system services: cgroups, netlink, procfs, disks and DRBD."""
