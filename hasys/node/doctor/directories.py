"""The check of whether this kernel can run replicated directories."""

import os

from hasys.directories.kernel_support import check_kernel
from hasys.model.errors import Refused
from hasys.node.doctor.host_checks import BAD, GOOD, WARN, Finding, check_fuse


def check_directory_support(*, needed: bool) -> Finding:
    """Check FUSE and the rest of the kernel. ``needed`` means that this node has replicated directories."""
    finding = check_fuse(needed=needed)
    if finding.state == GOOD and os.geteuid() == 0:
        try:
            check_kernel()
        except Refused as error:
            return Finding(BAD if needed else WARN, "FUSE", str(error))
    return finding
