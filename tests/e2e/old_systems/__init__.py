"""Tests of replicated directories on a real glibc 2.28 and a real Linux 5.10: ``make old-systems``."""
