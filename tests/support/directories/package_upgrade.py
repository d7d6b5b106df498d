"""Cover a node's directories with scratch layers, as the package hook does. This process stands in for dpkg."""

import os

from hasys.directories.storage.scratch_layers import ScratchLayers
from hasys.util.package_holds import PackageHolds
from tests.support.directories.environment import Node


def begin_upgrade(node: Node) -> ScratchLayers:
    PackageHolds(node.run_dir).add([os.getpid()])
    layers = ScratchLayers(node.run_dir)
    assert layers.mount() == {}
    return layers


def end_upgrade(node: Node) -> set[str]:
    """Remove the layers, and return the names of the files that were changed in them."""
    PackageHolds(node.run_dir).release([os.getpid()])
    names: set[str] = set()
    for layer in ScratchLayers(node.run_dir).detach():
        names |= layer.changed_files().keys()
        layer.discard()
    return names
