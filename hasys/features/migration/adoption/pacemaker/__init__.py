"""The adoption of a Pacemaker cluster that runs on Corosync."""

from hasys.features.migration.adoption.pacemaker.steps import Pacemaker

PRODUCT = Pacemaker()
