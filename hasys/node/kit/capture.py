"""Run :mod:`hasys.features.backups.steps.kit.capture` under the name by which 0.6.0 starts it."""

import runpy

if __name__ == "__main__":
    runpy.run_module("hasys.features.backups.steps.kit.capture", run_name="__main__", alter_sys=True)
