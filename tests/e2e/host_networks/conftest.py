"""The fixtures and the hook of tests/e2e/manual, which provide machines with their own Debian root file system."""

from tests.e2e.manual.conftest import images, page, pytest_pyfunc_call, servers

__all__ = ["images", "page", "pytest_pyfunc_call", "servers"]
