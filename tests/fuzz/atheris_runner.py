"""Run one target under Atheris in its own process: ``python -m tests.fuzz.atheris_runner TARGET CORPUS OPTION...``."""

import importlib
import logging
import sys

atheris = importlib.import_module("atheris")  # Only `make fuzz` installs Atheris, so nothing else may depend on it.

with atheris.instrument_imports(include=["hasys", "yaml", "json"]):
    from tests.fuzz.targets import TARGETS


def main() -> None:
    """Start the fuzzer. This function never returns, because the fuzzer terminates the process."""
    logging.disable()
    target = TARGETS[sys.argv.pop(1)]
    atheris.Setup(sys.argv, target.run)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
