"""The rules for the version of one package on a node and the version of the data. The module does no I/O."""

from collections.abc import Iterable
from dataclasses import dataclass, field, replace
from functools import cmp_to_key

from hasys.model.package_versions import compare_versions, first_revision


@dataclass(frozen=True, slots=True)
class Installed:
    """A package on this node."""

    version: str
    configured: str
    """The last version whose installation finished here, or "" if none has."""
    is_complete: bool = True
    is_held: bool = False
    source: str = ""
    architecture: str = ""
    file: str = ""
    """The file of a package that is about to be installed."""


@dataclass(frozen=True, slots=True)
class DataVersion:
    """What the data has seen of a package. The field names are stored."""

    version: str
    """The newest version that may have changed the data."""
    configured: str
    """The newest version whose script has finished on the data."""
    minimum: str = ""
    """The version that last brought a possible migration. No older one may run."""
    digest: str = ""
    """Identifies the scripts of ``version``, or is "" if they are unknown."""
    rejected: str = ""
    """The version from which an administrator has gone back, until the data meets a newer one than ``version``."""
    proven: str = ""
    """The version with which the group was last seen running after a possible migration."""
    is_announced: bool = field(default=False, metadata={"omit_empty": True})
    """Whether ``version`` was about to be installed, and no node has had a newer package on the data since."""

    def begin(self, installed: str) -> DataVersion:
        """Return the first state of a record. The data may have been migrated before it, by any upstream version."""
        oldest = min(self.version, installed, key=cmp_to_key(compare_versions))
        return self if self.minimum else replace(self, minimum=first_revision(oldest))

    def meet(self, version: str, digest: str) -> DataVersion:
        """Return the state once a version may touch the data.

        A distribution's revision with the same scripts is the usual security update. It migrates nothing, so a Standby
        that lacks it can still take over at once.
        """
        if compare_versions(version, self.version) <= 0:
            return replace(self, is_announced=False) if self.awaits(version) else self
        is_same_format = digest == self.digest != "" and not compare_versions(version, self.version, upstream_only=True)
        minimum = self.minimum if is_same_format else version
        return replace(self, version=version, digest=digest, minimum=minimum, rejected="", is_announced=False)

    def pass_over(self, package: Installed, digest: str) -> DataVersion:
        """Return the state in which a revision that migrates nothing counts as finished, so that no script waits."""
        met = self.meet(package.version, digest)
        is_harmless = package.is_complete and self.configured == self.version and met.minimum == self.minimum
        return met.finish(package.version) if is_harmless and package.version != self.rejected else self

    def lower(self, version: str, digest: str) -> DataVersion:
        """Return the state after an administrator has gone back to a version. Older ones remain forbidden."""
        minimum = version if self.forbids(version) else self.minimum
        return DataVersion(
            version, version, minimum, digest, self.rejected if version == self.version else self.version
        )

    def finish(self, version: str) -> DataVersion:
        """Return the state after the script of a version has finished on the data."""
        return replace(self, configured=version) if self.awaits(version) else self

    def choose(self, available: Iterable[str]) -> str:
        """Return the suitable revision that is nearest to ``version``, or "". An earlier one migrates nothing."""
        revisions = (
            version for version in available if not compare_versions(version, self.version, upstream_only=True)
        )
        suitable = [v for v in sorted(revisions, key=cmp_to_key(compare_versions)) if not self.forbids(v)]
        earlier = [version for version in suitable if compare_versions(version, self.version) <= 0]
        return next(iter(earlier[-1:] or [version for version in suitable if version != self.rejected]), "")

    def awaits(self, version: str) -> bool:
        """Return whether the script of a version has yet to run on the data."""
        return compare_versions(version, self.configured) > 0

    def forbids(self, version: str) -> bool:
        """Return whether a version is too old for the data."""
        return bool(self.minimum) and compare_versions(version, self.minimum) < 0
