"""The starting points from which the dependencies of a group are discovered."""

from dataclasses import fields

from hasys.model.value_class import value_class
from hasys.v1 import monitors_pb2 as mpb
from hasys.v1 import objects_pb2 as pb

THROUGH_SHELL = ("/bin/sh", "-c", 'exec "$0" "$@"')
"""The start of a command whose program replaces a shell, with the same process ID and arguments."""


@value_class
class Invocation:
    """A command that a resource or a monitor runs."""

    argv: tuple[str, ...]
    user: str = ""
    directory: str = ""
    environment: tuple[tuple[str, str], ...] = ()

    @property
    def final_argv(self) -> tuple[str, ...]:
        """The command without :data:`THROUGH_SHELL`, in which a unit file doubles each dollar sign."""
        start, rest = self.argv[: len(THROUGH_SHELL)], self.argv[len(THROUGH_SHELL) :]
        script = start[-1].replace("$$", "$").split() if rest else []
        return rest if start[:2] == ("/bin/sh", "-c") and script == ["exec", '"$0"', '"$@"'] else self.argv

    @staticmethod
    def of(source: pb.Run | pb.Script | mpb.ScriptMonitor) -> Invocation:
        return Invocation(
            tuple(source.command), source.user, source.working_directory, tuple(sorted(source.env.items()))
        )


@value_class
class Requirements:
    """The things that the specs of resources name. Adding two of them combines them."""

    units: tuple[str, ...] = ()
    services: tuple[Invocation, ...] = ()
    """The commands that start a service. The packages of their programs are compared with all their configuration."""
    helpers: tuple[Invocation, ...] = ()
    """The other commands, such as stop and status scripts."""
    programs: tuple[str, ...] = ()
    """The absolute paths of further service programs. Those that do not exist are ignored."""
    configuration: tuple[str, ...] = ()
    """Configuration files and directories, which may contain wildcards. Those that do not exist are ignored."""
    shared_configuration: tuple[str, ...] = ()
    """The files in ``configuration`` whose latest valid version every node has. No difference in them is breaking."""
    packages: tuple[str, ...] = ()
    """Further packages whose version matters. Those that are not installed are ignored."""
    users: tuple[str, ...] = ()
    cgroups: tuple[str, ...] = ()
    """The cgroups of the group's processes, relative to the cgroup file system."""
    managed_paths: tuple[str, ...] = ()
    """The files and directories that hasys itself makes the same on every node."""
    shares_files: bool = False
    """Whether files move between the nodes with their numeric owners."""
    uses_any_locale: bool = False
    """Whether the data can refer to a locale that no configuration names, as a database does."""
    replicating_users: tuple[str, ...] = ()
    """The users whose files a database replicates for hasys."""
    replicates_itself: bool = False
    """Whether a program replicates data in places that hasys does not know."""
    jobs: tuple[str, ...] = ()
    """The names of scheduled jobs. The lines that have the group's gate count without being named."""
    ignored_jobs: tuple[str, ...] = ()
    has_jobs: bool = False
    """Whether the group has the resource that opens its gate."""
    only_ignores_jobs: bool = False
    """Whether that resource names ignored jobs and no others."""

    def __add__(self, other: Requirements) -> Requirements:
        pairs = {field.name: (getattr(self, field.name), getattr(other, field.name)) for field in fields(self)}
        return Requirements(**{name: a | b if isinstance(a, bool) else a + b for name, (a, b) in pairs.items()})

    @property
    def keeps_data(self) -> bool:
        """Whether the group relies on hasys for its data, so that data in any other place would be left behind."""
        has_application = bool(self.units or self.services)
        return has_application and (self.shares_files or bool(self.replicating_users)) and not self.replicates_itself

    @property
    def runs_programs(self) -> bool:
        """Whether there is anything to compare. A group that has only addresses and disks depends on no software."""
        return self.has_jobs or bool(self.units or self.services or self.helpers or self.programs or self.configuration)
