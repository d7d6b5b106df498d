"""Re-export the fixtures of the lab's failover tests, which all rows of the matrix share."""

from tests.support.lab.fixtures import env, lab, scenario

__all__ = ["env", "lab", "scenario"]
