"""Run :mod:`hasys.features.backups.steps.setup.fetch` under the name by which every version starts it."""

import runpy

if __name__ == "__main__":
    runpy.run_module("hasys.features.backups.steps.setup.fetch", run_name="__main__", alter_sys=True)
