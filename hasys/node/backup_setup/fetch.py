"""Run :mod:`hasys.features.backups.steps.setup.fetch` under the name by which 0.6.0 starts it."""

import runpy

if __name__ == "__main__":
    runpy.run_module("hasys.features.backups.steps.setup.fetch", run_name="__main__", alter_sys=True)
