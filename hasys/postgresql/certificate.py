"""Former name of :mod:`hasys.resources.postgresql.certificate`.

Processes of earlier versions start it by this name after the package was upgraded.
"""

import runpy

if __name__ == "__main__":
    runpy.run_module("hasys.resources.postgresql.certificate", run_name="__main__", alter_sys=True)
