"""The fixtures and the hook of tests/e2e/manual, for the tests that follow a page of the manual in guests."""

from tests.e2e.manual.conftest import images, page, pytest_pyfunc_call

__all__ = ["images", "page", "pytest_pyfunc_call"]
