"""Discover the dependencies of a group, starting from its units and commands.

A unit leads to its package and its commands, a package to its configuration, and a configuration file to the paths that
it mentions. The running processes add what they have loaded. Only things that exist on this node are discovered. A
node that lacks one learns its key from the others.
"""

import os
import re
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from itertools import filterfalse

from hasys.comparison import system_settings, user_lookup
from hasys.comparison.built_in_files import BuiltInFiles
from hasys.comparison.config_text import significant_lines
from hasys.comparison.examination import LIMIT_SETTING, Examiner, References
from hasys.comparison.launchers import LAUNCHER, PYTHON, SHELL
from hasys.comparison.libraries import find_libraries
from hasys.comparison.machine import Location, is_below, is_remote
from hasys.comparison.processes import ProcessUsage, list_main_commands, list_unit_cgroups
from hasys.comparison.requirements import Invocation, Requirements
from hasys.comparison.software.listing import DATA_DIRECTORIES, LIBRARY_DIRECTORIES, is_code, is_in_library
from hasys.comparison.software.releases import find_program, is_wrapped, read_release
from hasys.comparison.software.search import SoftwareSearch
from hasys.comparison.units import PROGRAM_PATH, Unit, read_unit, split_words
from hasys.model.difference_rules import COMMIT_SUFFIX, LINK_KEY, SOFTWARE_KEY, USER_LOOKUP, VERSION_KEY

MAX_KEYS = 1500
"""The number of dependencies that one node discovers for one group."""
MAX_DIRECTORY_FILES, MAX_DIRECTORY_ENTRIES = 300, 3000
"""The number of files that are compared in one directory tree, and of entries that are visited to find them."""
MAX_REFERENCE_DEPTH = 4
MAX_ARGUMENTS = 200
"""The number of words of a command that are searched for programs."""
MAX_DEPENDENTS = 30
"""A package with more dependents than this is a library or an interpreter, and they are not its plugins."""
MAX_LOCALES = 50
"""A machine with more locales than this has a package with all of them, which is compared instead."""
_VOLATILE = ("/proc", "/sys", "/dev", "/run", "/tmp", "/var/tmp", "/var/cache", "/var/lock", "/etc/hasys")  # noqa: S108
_MACHINE_FILES = frozenset(f"/etc/{name}" for name in (
    "passwd", "group", "shadow", "gshadow", "hosts", "hostname", "resolv.conf", "fstab", "mtab", "machine-id",
    "localtime", "os-release", "debian_version", "ld.so.cache", "default/locale", "ssl/certs/ca-certificates.crt",
    "locale.conf", "redhat-release", "system-release", "pki/tls/certs/ca-bundle.crt", "ssl/ca-bundle.pem",
))  # fmt: skip
"""The files that describe the whole machine. Other keys cover the parts of them that matter."""
_SHARED_DIRECTORIES = re.compile(
    r"/etc/(default|sysconfig|init\.d|init|rc.*\.d|pam\.d|apparmor(\.d)?|security|systemd|ssl|pki|sudoers\.d|apt|dpkg|"
    r"cron\..*|logrotate\.d|logcheck|rsyslog\.d|sysctl\.d|ufw|insserv.*|network|NetworkManager|ppp|dhcp|resolvconf|"
    r"dbus-1|profile\.d|bash_completion\.d|alternatives|udev|modprobe\.d|tmpfiles\.d|ld\.so\.conf\.d|xdg|X11|skel|sv|"
    r"runit|letsencrypt|terminfo|monit|avahi|fonts|dnf|yum\.repos\.d|zypp|rpm|firewalld|selinux|permissions\.d)(/|$)"
)
"""The directories in /etc to which many packages add files. A service depends only on its own files there."""
_SERVICE_FILES = ("/etc/default", "/etc/sysconfig", "/etc/pam.d", "/etc/apparmor.d", "/etc/security")
"""The shared directories whose files affect how the service runs. The others hold things such as cron jobs."""
_INACTIVE_NAME = re.compile(
    r"\..*|.*(~|-available|\.(bak|old|orig|save|swp|tmp|dist|example|sample|disabled|lock|pid|log|rpmnew|rpmsave))|"
    r".*[.-](dpkg|ucf)-\w+|.*\.(bak|backup|old|orig)[._-].*|.*[._-]20\d{6}\w{0,255}|README.*|.*hasys.*|__pycache__|"
    r".*\.quarantine"
)
"""The names of backups, editors' files and other entries that no service reads."""
CODE_OR_CONFIGURATION = re.compile(
    r".*\.(py|sh|pl|rb|php|js|jar|war|so|lua|conf|cnf|cfg|ini|env|ya?ml|toml|properties|pem|crt|cer|key|jks|p12|keytab)"
    r"|.*(config|settings)[^/]{0,255}\.(json|xml)|.*/(server|web|context)\.xml"
)
_APPLICATION_ROOT = re.compile(r"/(opt|srv|usr/local)/(?!(s?bin|lib|libexec|etc|share)/)[^/]+(?=/)")
_PROGRAM_NAME = re.compile(r"[\w./][\w./@+-]{0,4095}")
_MODULE_PATHS = ("PYTHONPATH", "CLASSPATH", "NODE_PATH")
_IMPORT = re.compile(r"^[ \t]*+(?:from|import) ([\w.]++(?:, ?[\w.]++)*+)", re.MULTILINE)
_SHARED_SCRIPT_DIRECTORIES = ("/usr/local/bin", "/usr/local/sbin", "/.local/bin")
_CLASS_PATH_OPTIONS = ("-cp", "-classpath", "--class-path", "-p", "--module-path")
_COMMAND_WORD = re.compile(
    r"(?:^|[;|&(]|\b(?:exec|then|do|if))[ \t]*(?:timeout \d{1,9}s? )?([a-z][\w.+-]{1,255}+)(?=\s|$)", re.MULTILINE
)
_DYNAMIC_IDS = range(61184, 65520)
"""The IDs that systemd allocates to a service for as long as it runs."""
_PAM_WITHOUT_LOGINS = re.compile(r"cron|at$|sudo|util-linux|systemd|samba|postgresql|mariadb|mysql")
"""The packages that have a PAM configuration, but do not check the passwords of system users by default."""
_SYSTEMD_DIRECTORIES = {"StateDirectory": "/var/lib", "LogsDirectory": "/var/log"}
_DEFAULT_DATA_PARENTS = ("/var", "/var/lib", "/var/spool", "/var/www")
"""The directories in which a program finds its data although no configuration names it, as MariaDB does."""
_PRIVATE_DIRECTORIES = ("/var/lib/private", "/var/cache/private", "/var/log/private")
"""systemd creates the links to these directories when it starts a service."""


class Discovery:
    """Collects the keys of one group. ``keys`` maps each to whether the service needs the dependency."""

    def __init__(self, examiner: Examiner, requirements: Requirements) -> None:
        self.keys: dict[str, bool] = {}
        self.cgroups: list[str] = list(requirements.cgroups)
        """The cgroups in which the group's processes run."""
        self.managed_configuration: set[str] = set()
        """The paths in /etc that were not entered because hasys replicates them."""
        self.named_directories: dict[str, int] = {}
        """The owner of each directory that the configuration names and that no package provides."""
        self.endpoint_lines: set[str] = set()
        self.unit_uids: set[int] = set()
        self.has_logins = False
        """Whether a service can check the passwords of system users."""
        self._examiner, self._machine, self._packages = examiner, examiner.machine, examiner.packages
        self._requirements, self._software = requirements, SoftwareSearch(self._machine, self._packages)
        self._visited: set[tuple[str, str]] = set()
        self._created_at_start: list[str] = []
        self._sasl_lines: set[str] = set()
        self._shared_keys = {
            f"file:{path}" for pattern in requirements.shared_configuration for path in self._machine.expand(pattern)
        }

    def add_requirements(self) -> None:
        """Add everything that follows from the specs of the group's resources."""
        requirements = self._requirements
        self._add_system_settings()
        for name in requirements.units:
            self._add_unit(name)
        for invocation in requirements.services:
            self._add_invocation(invocation, is_service=True)
            self._add_indirect_programs(invocation, is_service=True)
        for invocation in requirements.helpers:
            self._add_invocation(invocation, is_service=False)
            self._add_indirect_programs(invocation, is_service=False)
        for path in requirements.programs:
            self._add_program(path, is_service=True)
        for pattern in requirements.configuration:
            for path in self._machine.expand(pattern):
                if "hasys" not in os.path.basename(path):
                    self._add_configuration(path)
        for name in self._packages.packages.keys() & requirements.packages:
            self._add(f"package:{name}")
        for name in requirements.users:
            self._add_user(name)
        locales = system_settings.list_locales(self._machine) if requirements.uses_any_locale else frozenset()
        for name in sorted(locales) if len(locales) <= MAX_LOCALES else ():
            if "_" in name:  # C.utf8 belongs to the C library, and locale-archive is no locale.
                self._add(f"locale:{name}")
        # Samba checks passwords itself, but needs a system user for each of its own.
        if (self.has_logins or "package:samba" in self.keys) and user_lookup.find_directories(self._machine):
            self._add(USER_LOOKUP)
        for path in requirements.managed_paths:
            self._add_mounts(os.path.dirname(path))
            if is_below(path, "/etc", "/usr/local/etc"):
                self.managed_configuration.add(path)
        for parent in _DEFAULT_DATA_PARENTS if requirements.managed_paths else ():
            for name in filterfalse(_INACTIVE_NAME.fullmatch, self._machine.list_links(parent)):
                self._add_link_to_data(f"{parent}/{name}")

    def add_usage(self, usage: ProcessUsage) -> None:
        """Add what the running processes use."""
        linked = set[str]()
        for path in sorted(usage.programs):
            self._add_program(path, is_service=False)
            for file in self._software.find_version_choices(path, (item.directory for item in usage.commands)):
                self._add_configuration(file)
            if (location := self._machine.locate(path)).is_file:
                linked.update(find_libraries(self._machine, location.path).found)
        for path in sorted(usage.libraries - linked):
            # The system loads modules for name services and character sets into every program.
            self._add_library(path, is_plugin="/libnss_" not in path and "/gconv/" not in path)
        for command in usage.commands:
            self._add_indirect_programs(command, is_service=True)
        for uid in sorted(usage.uids):
            self._add_user(self._machine.user_name(uid))
        for port in usage.ports:
            self._add(f"port:tcp/{port}")

    def add_releases(self, local_paths: Sequence[str]) -> None:
        """Add the release of each unpackaged program that a unit is there to run, and that may migrate the data."""
        machine = self._machine
        programs = [key for key in self.keys if key.startswith("program:")]
        programs += (key for key in self.keys if key.startswith("file:") and is_code(key))
        has_software = any(key.startswith(SOFTWARE_KEY) for key in self.keys)
        if not (has_software or any(self._is_unpackaged(key.partition(":")[2]) for key in programs)):
            return
        for unit in self._requirements.units:
            names, seen = [unit], set[tuple[str, ...]]()
            if is_wrapped(machine, unit):  # Only the processes show for certain where a script leads.
                commands = list_main_commands(machine, list_unit_cgroups(unit), LAUNCHER)
                paths = (find_program(machine, command) for command in commands)
                names += filter(None, paths)
            for name in (*names, *(name + COMMIT_SUFFIX for name in names)):
                if (release := read_release(machine, name)).sources in seen:
                    continue
                seen.add(release.sources)
                sources = [path for path in release.sources if not self._packages.owner_of(machine.locate(path).path)]
                if release.version and any(not is_below(path, *local_paths) for path in sources):
                    self._add(VERSION_KEY + name)
                    for path in sources:  # These are no code, so a repair would otherwise leave the release as it is.
                        if path.endswith(("/VERSION", "/pyproject.toml")):
                            self._add(f"file:{path}")

    def add_references(self, references: References, depth: int = 0, *, only_etc: bool = False) -> None:
        """Add the files, directories, locales, host names and users that a text mentions."""
        for pattern in references.paths if depth < MAX_REFERENCE_DEPTH else ():
            if not only_etc or pattern.startswith("/etc/"):
                for path in self._machine.expand(pattern):
                    if path == pattern or not _INACTIVE_NAME.fullmatch(os.path.basename(path)):
                        self._add_mentioned_path(path, depth + 1)
        for locale in map(system_settings.normalize_locale, references.locales):
            self._add(f"locale:{locale}")
        for name in references.words.intersection(system_settings.read_hosts(self._machine)):
            self._add(f"host:{name}")
        for name in references.users:
            self._add_user(name)
        self._sasl_lines.update(references.sasl_lines)

    def add_built_in_files(self, usage: ProcessUsage, *, is_running: bool) -> None:
        """Add the files that only the programs name. The programs and their configuration must have been added."""
        services = [name for purpose, name in self._visited if purpose == "package"]
        search = BuiltInFiles(self._machine, self._packages, self.keys, services)
        settings = "\n".join((*sorted(self._sasl_lines), *(" ".join(command.argv) for command in usage.commands)))
        keys = {f"file:{path}": True for path in search.find_private_files()}
        for key, is_required in (keys | search.find_sasl_keys(settings, is_running=is_running)).items():
            if not key.startswith("file:") or self.is_comparable(key.removeprefix("file:")):
                self._add(key, is_required=is_required)

    def note_named_places(self, references: References) -> None:
        """Note the directories and the local endpoints that a configuration names."""
        self.endpoint_lines.update(references.endpoint_lines)
        for location in map(self._locate, references.paths):
            if location is not None and location.entry is not None and location.is_directory:
                path = location.path
                is_software = is_below(path, "/etc", "/usr/share", "/usr/lib", "/usr/local/etc", "/usr/local/lib")
                if not is_software and (is_below(path, "/var/www", "/srv") or not self._packages.owner_of(path)):
                    self.named_directories[path] = location.entry.uid

    def add_account(self, name: str) -> None:
        """Add a user who owns replicated files or logs in to a service."""
        self._add_user(name)
        if self.has_logins:
            self._add(f"password:{name}")

    def add_key(self, key: str, *, is_required: bool = True) -> None:
        """Add one dependency, without following it."""
        self._add(key, is_required=is_required)

    def is_comparable(self, path: str) -> bool:
        """Return whether a path is neither volatile, nor replicated, nor part of the machine's identity."""
        return self._locate(path) is not None

    def _add(self, key: str, *, is_required: bool = True) -> None:
        if (key in self.keys or len(self.keys) < MAX_KEYS) and key.isprintable():
            self.keys[key] = self.keys.get(key, False) or (is_required and key not in self._shared_keys)

    def _is_first_visit(self, purpose: str, name: str) -> bool:
        is_first = (purpose, name) not in self._visited
        self._visited.add((purpose, name))
        return is_first and len(self.keys) < MAX_KEYS

    def _add_system_settings(self) -> None:
        for name, (_, is_required) in system_settings.SYSTEM_SETTINGS.items():
            self._add(f"system:{name}", is_required=is_required)
        for name, is_required in system_settings.SYSCTLS.items():
            self._add(f"sysctl:{name}", is_required=is_required)
        for name in system_settings.SYSCTL_LIMITS:
            self._add(f"limit:{name}")
        for directory in ("/usr/local/share/ca-certificates", "/etc/pki/ca-trust/source/anchors"):
            for path in self._walk(directory):
                self._add(f"file:{path}", is_required=False)
        for path in ("/etc/security/limits.conf", *self._walk("/etc/security/limits.d")):
            self._add(f"file:{path}", is_required=False)

    # ------------------------------------------------------------ units and commands
    def _add_unit(self, name: str) -> None:
        self._add(f"unit:{name}")
        unit = read_unit(self._machine, name)
        if not unit.files or unit.is_masked:
            return
        self.cgroups += list_unit_cgroups(name)
        for setting, base in _SYSTEMD_DIRECTORIES.items():
            self._created_at_start += (f"{base}/{word.partition(':')[0]}" for word in unit.words(setting))
        self._add_service_package(self._packages.owner_of(unit.files[0]))
        for setting in filter(LIMIT_SETTING.fullmatch, unit.settings):
            self._add(f"limit:{name}/{setting}")
        for other in unit.words("Requires", "BindsTo", "Requisite"):
            if other.endswith((".service", ".socket")):
                self._add(f"unit:{other}")
        for user in unit.words("User"):
            self._add_user(user)
            if account := self._machine.user(user):
                self.unit_uids.add(account.uid)
        for group in unit.words("Group", "SupplementaryGroups"):
            self._add_group(group)
        for path in unit.words("EnvironmentFile"):
            self._add_configuration(path.lstrip("-"))
        for path in unit.words("WorkingDirectory", "ReadWritePaths", "ReadWriteDirectories", "RequiresMountsFor"):
            if path.startswith("/"):
                self._add_directory(path)
        self._add_unit_commands(unit)
        stem = name.partition("@")[0].removesuffix(".service")
        self._add_conventional_configuration(stem)

    def _add_unit_commands(self, unit: Unit) -> None:
        directory = "".join(unit.settings.get("WorkingDirectory", ())).lstrip("-")
        assignments = (
            word.partition("=") for value in unit.settings.get("Environment", ()) for word in split_words(value)
        )
        environment = tuple((name, value) for name, _, value in assignments if name in ("PATH", *_MODULE_PATHS))
        for setting, values in unit.settings.items():
            for value in values if setting.startswith("Exec") else ():
                invocation = Invocation(tuple(split_words(value.lstrip("-@+!:"))))
                self._add_invocation(invocation, is_service=setting == "ExecStart")
                in_context = Invocation(
                    invocation.argv, "", directory if directory.startswith("/") else "", environment
                )
                self._add_indirect_programs(in_context, is_service=setting == "ExecStart")
        others = ("Environment", "LoadCredential", "ConditionPathExists", "AssertPathExists")
        self.add_references(References.of([value for name in others for value in unit.settings.get(name, ())]))

    def _add_invocation(self, invocation: Invocation, *, is_service: bool) -> None:
        if not invocation.argv:
            return
        environment, directory = dict(invocation.environment), invocation.directory or "/"
        search_path = environment.get("PATH", PROGRAM_PATH)
        program, *arguments = invocation.final_argv
        self._add_program(self._find_program(program, search_path, directory), is_service=is_service)
        self._add_user(invocation.user)
        if directory != "/":
            self._add_directory(directory)
            for argument in filter(CODE_OR_CONFIGURATION.fullmatch, arguments):
                self._add_mentioned_path(os.path.normpath(os.path.join(directory, argument)), depth=1)
        lines = significant_lines("\n".join([*arguments, *environment.values()]))
        if SHELL.fullmatch(os.path.basename(program)):
            for word in dict.fromkeys(_COMMAND_WORD.findall("\n".join(lines))):
                self._add_program(self._find_program(word, search_path, directory), is_service=False)
        self.add_references(References.of(lines))

    def _add_indirect_programs(self, invocation: Invocation, *, is_service: bool) -> None:
        """Add the unpackaged software that a command reaches through a wrapper such as env, or through an interpreter.

        No wrapper is known by name: every word counts that names such a program or a file of code.
        """
        machine, directory, words = self._machine, invocation.directory or "/", invocation.argv
        if "-c" in words[:-1]:  # The command of sh, su or runuser.
            words = (*words[: words.index("-c")], *split_words(" ".join(words[words.index("-c") + 1 :])))
        words = words[:MAX_ARGUMENTS]
        environment = dict(invocation.environment) | dict(word.split("=", 1) for word in words if "=" in word)
        interpreter, main, runs_own_code, scripts = "", "", False, list[str]()
        modules = [path for name in _MODULE_PATHS for path in environment.get(name, "").split(":") if path]
        for previous, word in zip(("", *words), words, strict=False):
            path = os.path.normpath(os.path.join(directory, word))
            is_name = _PROGRAM_NAME.fullmatch(word)
            program = self._find_program(word, environment.get("PATH", PROGRAM_PATH), directory) if is_name else ""
            if PYTHON.fullmatch(os.path.basename(program)):
                interpreter = program
                self._add_software(program)
            elif previous in _CLASS_PATH_OPTIONS and ("/" in word or ".jar" in word):
                modules += word.split(":")[:MAX_ARGUMENTS]
            elif previous == "-m" and interpreter:
                main = word.partition(".")[0]
                found = [name for name in (main, f"{main}.py") if machine.locate(f"{directory}/{name}").entry]
                runs_own_code |= bool(found or modules)
                modules += found
            elif self._is_unpackaged(program) and self._is_executable(program):
                self._add_program(program, is_service=is_service and "/" not in word)
                runs_own_code = True
                if PYTHON.fullmatch(os.path.basename(script_interpreter := self._find_interpreter(program))):
                    interpreter = script_interpreter
                    scripts.append(program)
            elif is_code(word) and self._is_unpackaged(path):
                self._add_mentioned_path(path, depth=1)
                scripts += [path] if path.endswith(".py") else []
                runs_own_code = True
        for name in modules[:MAX_ARGUMENTS]:
            path = os.path.normpath(os.path.join(directory, name.removesuffix("*")))
            if path.endswith("/node_modules"):
                self._add_software_keys((f"{path}/{item}", True) for item in self._software.list_npm_packages(path))
            self._add_software(path)
        if self._software.is_project(directory):
            self._add_software(directory)
        if is_service and interpreter and (runs_own_code or main):
            required = "" if runs_own_code else main
            texts = [*words, *map(machine.read_text, (*scripts, f"{directory}/requirements.txt"))]
            for name in (*scripts, *modules[:MAX_ARGUMENTS]):
                texts += self._list_imports(os.path.normpath(os.path.join(directory, name)))
            self._add_software_keys(self._software.find_python_modules(interpreter, environment, required, texts))

    def _list_imports(self, path: str) -> list[str]:
        """Return what the Python files in a directory, or in that of a script, import."""
        machine, location = self._machine, self._machine.locate(path)
        root = os.path.dirname(location.path) if location.is_file else location.path
        if root == "/" or root.endswith(_SHARED_SCRIPT_DIRECTORIES) or is_in_library(root):
            return []  # The files there belong to many programs.

        def read(file: str) -> str:
            return " ".join(_IMPORT.findall(machine.read_bytes(file).decode(errors="replace")))

        names = self._walk(root, skipped=DATA_DIRECTORIES | LIBRARY_DIRECTORIES)
        files = (machine.locate(name).path for name in names if name.endswith(".py"))
        return [machine.derive("imports", file, partial(read, file)) for file in files]

    def _is_unpackaged(self, path: str) -> bool:
        """Return whether a path leads to a comparable file that no package provides."""
        location = self._locate(path) if self._machine.locate(path).is_file else None
        return location is not None and not self._packages.owner_of(location.path)

    def _is_executable(self, path: str) -> bool:
        entry = self._machine.locate(path).entry
        return entry is not None and bool(entry.mode & 0o111)

    def _find_interpreter(self, script: str) -> str:
        """Return the program that the first line of a script names, also through env, or ""."""
        location = self._machine.locate(script)
        if self._machine.read_bytes(location.path, 2) != b"#!":
            return ""
        words = [word for word in self._examiner.read_content(script, location).interpreter if word[0] != "-"]
        named = [word for word in words if "=" not in word][: 2 if words and words[0].endswith("/env") else 1]
        return self._find_program(named[-1], PROGRAM_PATH, "/") if named else ""

    def _find_program(self, name: str, search_path: str, directory: str) -> str:
        """Return the path of a command, or "" if the search path does not have it."""
        if "/" in name:
            return os.path.normpath(os.path.join(directory, name))
        candidates = (f"{entry}/{name}" for entry in search_path.split(":") if entry.startswith("/"))
        return next((path for path in candidates if self._machine.locate(path).is_file), "")

    # ------------------------------------------------------------ programs and packages
    def _add_program(self, path: str, *, is_service: bool) -> None:
        location = self._locate(path)
        if location is None or not location.is_file or not self._is_first_visit(f"program {is_service}", path):
            return
        self._add(f"program:{path}")
        owner = self._packages.owner_of(location.path)
        if is_service:
            self._add_service_package(owner)
        if owner:
            self._add(f"package:{owner}", is_required=False)
        elif is_service:
            self._add_conventional_configuration(os.path.basename(path))
            self._add_application_tree(path)
        self._add_software(path)
        for library in find_libraries(self._machine, location.path).found:
            self._add_library(library, is_plugin=False)
        if self._machine.read_bytes(location.path, 2) == b"#!":
            content = self._examiner.read_content(path, location)
            words = [word for word in content.interpreter if not word.startswith("-")]
            for word in words[: 2 if words and words[0].endswith("/env") else 1]:
                self._add_program(self._find_program(word, PROGRAM_PATH, "/"), is_service=False)
            if not owner and SHELL.fullmatch(os.path.basename(self._find_interpreter(path))):
                for directory in ("/usr/local/sbin", "/usr/local/bin"):  # A wrapper can call a program by its name.
                    for name in sorted(content.references.words.intersection(self._machine.list_directory(directory))):
                        if "hasys" not in name:
                            self._add_program(f"{directory}/{name}", is_service=False)
            self.add_references(content.references, depth=1, only_etc=bool(owner) or path.startswith("/etc/init.d/"))

    def _add_library(self, path: str, *, is_plugin: bool) -> None:
        """Add a library. The path of a packaged one may contain its version, so its package stands for it."""
        location = self._locate(path)
        if location is None or not location.is_file:
            return
        if owner := self._packages.owner_of(location.path):
            self._add(f"package:{owner}", is_required=False)
            if is_plugin and path.endswith(".so"):
                self._add(f"library:{path}")
        else:
            self._add(f"library:{path}")
            if is_in_library(path):  # A loaded extension shows that the program needs its module.
                self._add_software(path)

    def _add_service_package(self, name: str) -> None:
        """Add a package that provides the service, with its other parts, its plugins and its configuration."""
        package = self._packages.packages.get(name)
        if package is None or package.is_base or not self._is_first_visit("package", name):
            return
        self._add(f"package:{name}")
        for alternatives in package.depends:
            dependency = self._packages.packages.get(alternatives[0]) if len(alternatives) == 1 else None
            if dependency is not None and dependency.source == package.source and not dependency.name.startswith("lib"):
                self._add_service_package(dependency.name)
            elif dependency is not None:
                self._add(f"package:{dependency.name}", is_required=False)
        dependents = self._packages.dependents_of(name)
        for dependent in dependents if len(dependents) <= MAX_DEPENDENTS else ():
            if any(path.endswith(".so") for path in self._packages.files_of(dependent)):
                self._add(f"package:{dependent}")
        if package.source != name:  # The libraries of a suite read one file, which a script may have generated.
            self._add_configuration(f"/etc/{package.source}.conf")
        for path in self._packages.files_of(name):
            if not path.startswith("/etc/"):
                continue
            self.has_logins |= path.startswith("/etc/pam.d/") and not _PAM_WITHOUT_LOGINS.match(name)
            if not _SHARED_DIRECTORIES.match(path):
                self._add_configuration("/".join(path.split("/")[:3]))
            elif self._machine.locate(path).is_file and is_below(path, *_SERVICE_FILES):
                self._add(f"file:{path}")
            elif self._machine.locate(path).is_file:
                self._add(f"file:{path}", is_required=False)

    def _add_application_tree(self, path: str) -> None:
        """Add the code and configuration of an application that is installed without a package, as in /opt/NAME."""
        root = _APPLICATION_ROOT.match(path)
        if root and self._is_first_visit("application", root[0]):
            files = self._walk(root[0], skipped=DATA_DIRECTORIES | LIBRARY_DIRECTORIES)
            for file in filter(CODE_OR_CONFIGURATION.fullmatch, files):
                self._add(f"file:{file}")

    def _add_software(self, path: str) -> None:
        """Add the unpackaged software that a file or a directory belongs to."""
        location = self._locate(path)
        if location is not None and location.entry is not None and self._is_first_visit("software", path):
            self._add_software_keys(self._software.find_around(path))

    def _add_software_keys(self, parts: Iterable[tuple[str, bool]]) -> None:
        for path, is_required in parts:
            if self.is_comparable(path):
                self._add(f"software:{path}", is_required=is_required)

    # ------------------------------------------------------------ files
    def _locate(self, path: str) -> Location | None:
        """Return where a path leads, or None if it is not worth comparing. The mounts on its way are added."""
        if not path.startswith("/") or is_below(path, *_VOLATILE) or path in _MACHINE_FILES:
            return None
        location = self._machine.locate(path)
        if is_below(location.path, *_VOLATILE):
            return None
        self._add_mounts(location.path)
        if location.is_off_limits:
            self._add_link_to_data(path)
            return None
        return location

    def _add_link_to_data(self, path: str) -> None:
        """Add the beginning of a path if a symbolic link takes it into the group's data."""
        machine = self._machine
        entrance = next((prefix for prefix in _ancestors(os.path.normpath(path)) if machine.find_managed(prefix)), "")
        if entrance and not machine.is_managed(entrance):
            is_own = is_below(machine.find_managed(entrance), *self._requirements.managed_paths)
            private = (machine.locate(directory).path for directory in _PRIVATE_DIRECTORIES)
            if is_own and not is_below(machine.locate(entrance).path, *private):
                self._add(LINK_KEY + entrance)

    def _add_mounts(self, path: str) -> None:
        while path not in ("", "/") and self._is_first_visit("mount", path):
            mount = self._machine.mounts.get(path)
            is_listed = path in system_settings.read_fstab(self._machine)
            if not self._machine.is_managed(path) and (is_listed or (mount is not None and is_remote(mount))):
                # Nodes may be partitioned differently, but a local disk that failed to mount is always a fault.
                self._add(f"mount:{path}", is_required=mount is None or is_remote(mount))
            path = os.path.dirname(path)

    def _add_conventional_configuration(self, name: str) -> None:
        for pattern in (
            "/etc/{}",
            "/etc/{}.conf",
            "/etc/{}.d",
            "/etc/default/{}",
            "/etc/sysconfig/{}",
            "/usr/local/etc/{}",
        ):
            self._add_configuration(pattern.format(name))

    def _add_configuration(self, path: str, depth: int = 0) -> None:
        """Add a configuration file or all files of a configuration directory, and what they mention."""
        location = self._locate(path)
        if location is None or location.entry is None or not self._is_first_visit("configuration", path):
            return
        if location.is_file:
            self._add(f"file:{path}")
            content = self._examiner.read_content(path, location)
            self.add_references(content.references, depth, only_etc=bool(content.interpreter))
            if not content.interpreter and is_below(path, "/etc", "/usr/local/etc"):
                self.note_named_places(content.references)
        elif location.is_directory and path != "/etc" and not _SHARED_DIRECTORIES.match(path):
            self._add(f"directory:{path}")
            for file in self._walk(path):
                self._add_configuration(file, depth)

    def _add_mentioned_path(self, path: str, depth: int) -> None:
        location = self._locate(path)
        if location is None or not self._is_first_visit("mention", path):
            return
        is_executable = location.entry is not None and location.is_file and location.entry.mode & 0o111
        if is_executable and not path.startswith("/etc/"):
            self._add_program(path, is_service=False)
            self._add_application_tree(path)
        elif location.is_file and ".so" in os.path.splitext(path):
            self._add_library(path, is_plugin=True)
        elif is_below(path, "/etc", "/usr/local/etc") or (location.is_file and CODE_OR_CONFIGURATION.fullmatch(path)):
            if not is_below(path, "/var") or not path.endswith(".key"):  # Name servers maintain their trust anchors.
                self._add_configuration(path, depth)
                self._add_application_tree(path)
            if is_code(os.path.basename(path)):
                self._add_software(path)
        elif location.is_file and is_code(os.path.basename(path)):
            self._add_software(path)
        else:
            # The service writes such a file itself, but it needs the directory.
            self._add_directory(
                self._topmost_service_directory(path if location.is_directory else os.path.dirname(path))
            )

    def _topmost_service_directory(self, path: str) -> str:
        """Return the first directory of a path that root does not own. The service can create those below it."""
        for ancestor in _ancestors(path):
            entry = self._machine.locate(ancestor).entry
            is_state = os.path.dirname(ancestor) in ("/var/lib", "/var/spool")
            if entry is not None and (entry.uid or is_state):
                return ancestor
        return path

    def _add_directory(self, path: str) -> None:
        location = self._locate(path)
        if location is not None and location.is_directory and not is_below(path, *self._created_at_start):
            self._add(f"directory:{path.rstrip('/') or '/'}")

    def _walk(self, root: str, skipped: Iterable[str] = ()) -> Sequence[str]:
        """Return the files in a directory tree, those near the top first."""
        files: list[str] = []
        pending, seen, visited = [root], {self._machine.locate(root).path}, 0
        while pending and len(files) < MAX_DIRECTORY_FILES and visited < MAX_DIRECTORY_ENTRIES:
            directory = pending.pop(0)
            for name in self._machine.list_directory(directory)[: MAX_DIRECTORY_ENTRIES - visited]:
                visited += 1
                if name in skipped or (_INACTIVE_NAME.fullmatch(name) and name != ".env"):
                    continue
                location = self._machine.locate(f"{directory}/{name}")
                if location.is_file:
                    files.append(f"{directory}/{name}")
                elif (
                    location.is_directory and location.path not in seen and not _SHARED_DIRECTORIES.match(location.path)
                ):
                    seen.add(location.path)
                    pending.append(f"{directory}/{name}")
        return files[:MAX_DIRECTORY_FILES]

    # ------------------------------------------------------------ accounts
    def _add_user(self, name: str) -> None:
        user = self._machine.user(name) if name else None
        if user is None or user.uid == 0 or user.uid in _DYNAMIC_IDS or self._moves_with_group("passwd", name):
            return
        self._add(f"user:{name}")
        if self._requirements.shares_files:
            self._add(f"uid:{name}")
        self._add_group(user.groups[0])

    def _add_group(self, name: str) -> None:
        if (
            (gid := self._machine.group_id(name))
            and gid not in _DYNAMIC_IDS
            and not self._moves_with_group("group", name)
        ):
            self._add(f"group:{name}")
            if self._requirements.shares_files:
                self._add(f"gid:{name}")

    def _moves_with_group(self, database: str, name: str) -> bool:
        """Add the directory service of an account, and return whether only the Active can look the account up."""
        if not user_lookup.is_directory_account(self._machine, database, name):
            return False
        self._add(USER_LOOKUP)
        return user_lookup.is_served_here(self._machine, self._requirements.units)


def _ancestors(path: str) -> Iterator[str]:
    """Yield the directories on a path from the top, ending with the path itself."""
    parts = path.split("/")
    yield from ("/".join(parts[:end]) for end in range(2, len(parts) + 1))
