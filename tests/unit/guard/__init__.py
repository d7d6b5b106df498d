"""Unit tests of the guard's protocol, plans, fencing and client, without a real kernel."""
