"""Former location of :mod:`tests.support.lab`."""
