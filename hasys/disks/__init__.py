"""Former name of :mod:`hasys.linux.disks`. It contains only an entry point for earlier versions."""
