"""Run :mod:`hasys.features.backups.restore` for the directory worker, which is in the base and names no feature."""

import runpy

if __name__ == "__main__":
    runpy.run_module("hasys.features.backups.restore", run_name="__main__", alter_sys=True)
