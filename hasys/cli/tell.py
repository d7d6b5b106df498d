"""Former name of :mod:`hasys.node.diagnostics_helper`.

Processes of earlier versions start it by this name after the package was upgraded.
"""

import runpy

if __name__ == "__main__":
    runpy.run_module("hasys.node.diagnostics_helper", run_name="__main__", alter_sys=True)
