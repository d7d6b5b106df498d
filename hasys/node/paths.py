"""Standard locations on a node. Every command loads this module, so it imports little."""

from hasys.portable import host

CLUSTERS_DIR = host.CLUSTERS_DIR
"""Each cluster of this machine has its cluster directory below this one, as ``/etc/hasys/CLUSTER``."""
