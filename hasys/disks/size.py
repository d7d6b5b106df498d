"""Former name of :mod:`hasys.linux.disks.rescan`.

Processes of earlier versions start it by this name after the package was upgraded.
"""

import runpy

if __name__ == "__main__":
    runpy.run_module("hasys.linux.disks.rescan", run_name="__main__", alter_sys=True)
