"""Does this machine still use a disk, and who? The kernel is asked about the disk itself, never a table of names.

Judging and searching are two jobs. :func:`hasys.disks.device.is_in_use` judges, by one short question. Who uses it
(:mod:`hasys.disks.family`, :mod:`hasys.disks.users`, :mod:`hasys.disks.others`) is found to unmount, to kill and to
name; that may be wrong, late or hang, and decides nothing. :mod:`hasys.disks.letting_go` does both until it is over.

All of it may wait for a disk that hangs: whoever must not wait runs it in a process (:mod:`hasys.disks.child`).
"""
