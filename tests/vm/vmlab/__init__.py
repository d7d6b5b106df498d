"""Small Debian guests under QEMU, for tests that need a real kernel of their own: DRBD, IPVS, watchdogs, boots.

:mod:`.image` builds the root file system, kernel and initramfs. :mod:`.qemu` runs guests from them. The files in
``guest/`` run inside a guest.
"""
