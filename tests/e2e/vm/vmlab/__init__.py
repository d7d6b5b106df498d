"""Small Debian guests under QEMU, for tests that need their own kernel: DRBD, IPVS, watchdogs and boots.

:mod:`.image` builds the root file system, kernel and initramfs. :mod:`.qemu` runs guests from them. The files in
``guest/`` run inside a guest.
"""
