"""Use the packages that the installation tests use."""

from tests.e2e.install.conftest import packages  # noqa: F401
