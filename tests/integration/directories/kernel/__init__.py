"""Tests of replicated directory workers as real processes, with a fake agent and store. They need no lab."""
