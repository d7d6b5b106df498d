"""The entry point of ``python -m witness``, which runs ``hasys-witness`` from a clone of the repository."""

import sys

from hasys.cli.witness import main

if __name__ == "__main__":
    sys.exit(main())
