"""Fixtures, fakes and lab tools that several test modules share. This package contains no tests."""
