"""Determine whether this machine still uses a disk, and what uses it.

The kernel is asked about the disk itself, and never about a table of names. Deciding and searching are separate jobs.
:func:`hasys.linux.disks.device.is_in_use` decides, with one short query. The search for holders
(:mod:`hasys.linux.disks.mounts_holding_disk`, :mod:`hasys.linux.disks.process_holders`,
:mod:`hasys.linux.disks.non_process_holders`) serves only to unmount, kill and report them. It may be wrong, be late or
hang, and it decides nothing. :mod:`hasys.linux.disks.forced_unmount` alternates between the two until the disk is
released.

All of these can block on a hung disk. A caller that must not block runs them in a forked process
(:mod:`hasys.linux.disks.forked_worker`).
"""
