"""The ways in which a resource on a lost node can damage data even after every timeout has passed."""

from enum import IntEnum


class Hazard(IntEnum):
    """What it takes for such damage. The hazard of a group is the greatest among its resources."""

    NONE = 0
    HANG = 1
    """Only the resource's own stop or a reset of the node ends its writes."""
    PAUSE = 2
    """A paused virtual machine writes as soon as it resumes, before its guard or its watchdog can act."""
    ESCAPE = 3
    """A program runs outside the fence. The guard does not know that, so its watchdog never resets the node."""

    def needs_confirmation(self, watchdog: float) -> bool:
        """Return whether a successor must know that the node has stopped, given the timeout of its watchdog or 0."""
        return self >= Hazard.PAUSE or (self is Hazard.HANG and not watchdog)
