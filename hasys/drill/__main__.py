"""Only for processes of 0.6.0. See :data:`hasys.model.previous_release.STARTED_MODULES`."""

from hasys.model.previous_release import run_started_module

if __name__ == "__main__":
    run_started_module("hasys.drill")
