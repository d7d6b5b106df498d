"""Remount a hasys file system unchanged, which makes any kernel drop its unused names: ``remount PATH``.

This is a program of its own because a remount writes back dirty pages. A thread of the worker that waited for those
would keep the FUSE connection open after the worker was killed, and would then wait forever.
"""

import sys

from hasys.directories.fuse import mount

if __name__ == "__main__":
    mount.remount(sys.argv[1])
