"""The adoption of a Pacemaker cluster that runs on Corosync."""

from hasys.adoption.pacemaker.steps import Pacemaker

PRODUCT = Pacemaker()
