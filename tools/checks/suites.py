"""The test suites outside CI. ``make NAME`` runs one, and ``make suites`` lists them.

A command is a line for the shell. ``$ARGS`` stands for the user's arguments, and tools/checks/suite.py sets the other
names. The Makefile has the suites that share the options of CI's own steps.
"""

from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Suite:
    description: str
    commands: Sequence[str]
    packages: str = ""
    """The Debian packages that it needs besides those of ``make test-setup``."""
    needs_servers: bool = True
    """Whether it needs ``make test-setup``."""
    rotation: str | None = ""
    """Its arguments in ``make test-all``, or None if other suites run its tests."""


# The Makefile reads the names from the lines that end with "Suite(".
SUITES = {
    "sim": Suite(
        'simulate the store in virtual time under every fault (long); ARGS="--minutes 10 --seed 1"',
        ["$BIN/python -m tests.sim.store $ARGS"],
        needs_servers=False,
    ),
    "sim-leases": Suite(
        "simulate the lease protocol in virtual time, with random histories (long)",
        ["$BIN/python -m tests.sim.grants $ARGS"],
        needs_servers=False,
    ),
    "histories": Suite(
        "every simulation of `make test`, with 30 times as many histories (long); TIMES=30",
        ["HASYS_TIMES=${TIMES:-30} $BIN/pytest -q -n 2 --dist worksteal --timeout 0 tests/sim tests/scenarios $ARGS"],
        needs_servers=False,
        rotation="TIMES=30 HASYS_TIMES=30",
    ),
    "linearize": Suite(
        'check that real stores are linearizable under faults (long); ARGS="--minutes 10 --seed 1"',
        ["$BIN/python -m tests.chaos.linearize $ARGS"],
        rotation="ARGS='--minutes 1 --seed {seed}'",
    ),
    "linearize-etcd": Suite(
        'check linearizability with etcd as the store (long); ARGS="--minutes 10 --seed 1"',
        ["$BIN/python -m tests.chaos.linearize --etcd $ARGS"],
        rotation="ARGS='--minutes 1 --seed {seed}'",
    ),
    "planted-bugs": Suite(
        'the tests must detect one-line bugs in a copy of the sources (root); ARGS="epoch-ignored"',
        ["$BIN/python -m tests.planted_bugs $ARGS"],
    ),
    "fuzz": Suite(
        'fuzzing of every decoder (long); ARGS="--seconds 600 manifest lease"',
        [
            (
                "$BIN/pip install -qq --disable-pip-version-check --no-deps --require-hashes -r "
                "tests/fuzz/requirements.txt"
            ),
            "$BIN/python -m tests.fuzz $ARGS",
        ],
        needs_servers=False,
        rotation="ARGS='--seconds 10'",
    ),
    "lifecycle": Suite(
        (
            'random faults and operator commands must lose no acknowledged write (root, long); ARGS="--minutes 30 '
            '--seed 1"'
        ),
        ["$BIN/python -m tests.e2e.randomized.lifecycle $ARGS"],
        rotation="ARGS='--minutes 20 --seed {seed}'",
    ),
    "chaos": Suite(
        'two or three simultaneous random faults on a live cluster (root, long); ARGS="--minutes 30 --seed 1"',
        ["$BIN/python -m tests.e2e.randomized.storm $ARGS"],
        rotation="ARGS='--minutes 2 --seed {seed}'",
    ),
    "disasters": Suite(
        'random site outages, WAN failures and operator commands (root, long); ARGS="--minutes 30 --seed 1"',
        ["$BIN/python -m tests.e2e.randomized.disasters $ARGS"],
        rotation="ARGS='--minutes 2'",
    ),
    "restarts": Suite(
        (
            'redundancy must return within 10 s of each graceful member restart (root, long); ARGS="--times 1000 '
            '--labs 2"'
        ),
        ["$BIN/python -m tests.e2e.randomized.restarts $ARGS"],
        rotation="ARGS='--times 12'",
    ),
    "silences": Suite(
        (
            'repeated silent node losses must stay within the failover bound (root, long); ARGS="--times 100 '
            '--profile fast"'
        ),
        ["$BIN/python -m tests.e2e.randomized.silences $ARGS"],
        rotation="ARGS='--times 10'",
    ),
    "endurance": Suite(
        'minutes of each kind of overload must cause no failover (root, long); ARGS="--minutes 10 --only disk"',
        ["$BIN/python -m tests.e2e.randomized.endurance $ARGS"],
        rotation="ARGS='--minutes 0.5'",
    ),
    "powercuts": Suite(
        'real stores on disks that lose unsynced writes (root, long); ARGS="--times 50"',
        ["$BIN/python -m tests.chaos.powercuts $ARGS"],
        rotation="ARGS='--times 10 --seed {seed}'",
    ),
    "kills": Suite(
        'killing real stores must lose no acknowledged write (long); ARGS="--times 1000"',
        ["$BIN/python -m tests.chaos.kills $ARGS"],
        rotation="ARGS='--times 20 --seed {seed}'",
    ),
    "directories": Suite(
        (
            'random faults of replicated directory workers (root, long); ARGS="--minutes 10 --seed 1 --nodes 3 '
            '--write-back"'
        ),
        ["$BIN/python -m tests.integration.directories.kernel.random $ARGS"],
    ),
    "databases": Suite(
        (
            "failovers and switchovers of real databases while a client writes (root, long); TIMES=20 MINUTES=60 "
            "SEED=1 SWITCHOVERS=500"
        ),
        [
            (
                "HASYS_SWITCHOVERS=${SWITCHOVERS:-500} HASYS_TIMES=${TIMES:-20} HASYS_MINUTES=${MINUTES:-2} "
                "HASYS_SEED=${SEED:-1} $BIN/pytest -q -s tests/e2e/databases $ARGS"
            )
        ],
        packages="mariadb-server",
    ),
    "adoption": Suite(
        (
            "repeated and interrupted adoptions from keepalived, Pacemaker and Patroni (root, long); TIMES=20 "
            'ARGS="-k patroni"'
        ),
        ["HASYS_TIMES=${TIMES:-20} $BIN/pytest -q -s tests/e2e/adoption $ARGS"],
        packages="$PACEMAKER $PATRONI",
        rotation=None,
    ),
    "promotable": Suite(
        "random faults of a promotable Redis and MariaDB while a client writes (root, long); TIMES=20 SEED=1",
        ["HASYS_TIMES=${TIMES:-20} HASYS_SEED=${SEED:-1} $BIN/pytest -q -s tests/e2e/promotable $ARGS"],
        packages="resource-agents redis-server mariadb-server bc",
    ),
    "shares": Suite(
        "NFS and Samba clients while their share moves to another node (root)",
        ["$BIN/pytest -q tests/e2e/shares $ARGS"],
        packages="samba smbclient nfs-ganesha nfs-ganesha-vfs rpcbind libnfs13",
    ),
    "monitoring": Suite(
        "the alert rules and the dashboard, checked with Prometheus (root)",
        ["$BIN/pytest -q tests/e2e/monitoring $ARGS"],
        packages="prometheus",
    ),
    "modules": Suite(
        (
            "install modules with the real programs, then kill, move and power them off (root, long); TIMES=5 "
            'ARGS="-k redis"'
        ),
        ["HASYS_TIMES=${TIMES:-5} $BIN/pytest -q -s tests/e2e/modules $ARGS"],
        packages="curl resource-agents dnf rpm qemu-utils busybox-static ovmf swtpm swtpm-tools $MODULE_PACKAGES",
    ),
    "arbiter": Suite(
        'the arbiter on real NFS, SMB and S3 servers, in guests (root, QEMU, long); ARGS="-k nfs"',
        ["$BIN/pytest -q -s tests/e2e/arbiter $ARGS"],
        packages="$GUESTS samba smbclient",
    ),
    "modules-drbd": Suite(
        'the same faults for modules with their data on DRBD, in guests (root, QEMU, long); TIMES=5 ARGS="-k mariadb"',
        ["HASYS_TIMES=${TIMES:-5} $BIN/pytest -q -s tests/e2e/vm/test_modules.py $ARGS"],
        packages="$GUESTS $MODULE_PACKAGES",
        rotation=None,
    ),
    "postgresql": Suite(
        (
            'PostgreSQL replication on real servers: all tests, then random faults (root, long); ARGS="--minutes 10 '
            '--seed 1"'
        ),
        ["$BIN/pytest -q tests/integration/postgresql/kernel", "$MAKE postgresql-faults"],
        packages="faketime",
        rotation=None,
    ),
    "postgresql-versions": Suite(
        'the PostgreSQL tests on each major version (root, long); POSTGRESQL_VERSIONS="13 18" ARGS="-m \'not deep\'"',
        [
            "sh tools/postgresql.sh $POSTGRESQL_VERSIONS",
            "sh tools/pgbackrest.sh",
            'BIN=$BIN sh tools/postgresql-tests.sh "$POSTGRESQL_VERSIONS" $ARGS',
        ],
        packages="faketime",
    ),
    "postgresql-faults": Suite(
        'only the random faults of PostgreSQL replication (root, long); ARGS="--minutes 10 --seed 1"',
        [
            "$BIN/python -m tests.integration.postgresql.kernel.random $ARGS",
            "$BIN/python -m tests.integration.postgresql.kernel.random --mode mixed $ARGS",
        ],
        rotation="ARGS='--minutes 2 --seed {seed}'",
    ),
    "two-nodes": Suite(
        'every row of docs/guides/two-servers.md on real nodes (root, long); ARGS="-x"',
        [
            (
                "$BIN/pytest -q tests/e2e/two_nodes/test_two_nodes.py tests/e2e/two_nodes/test_two_nodes_arbiter.py "
                "tests/e2e/two_nodes/test_two_nodes_alone_allowed.py tests/e2e/two_nodes/test_two_nodes_gateway.py $ARGS"
            )
        ],
        rotation=None,
    ),
    "story": Suite(
        'status, events, alerts and reports must tell the truth about ordinary faults (root, long); ARGS="-k gateway"',
        ["$BIN/pytest -q -s tests/e2e/story $ARGS"],
    ),
    "observers": Suite(
        'three voters and eight observers, which only run groups (root, long); ARGS="-x"',
        ["$BIN/pytest -q -s tests/e2e/membership/test_observers.py $ARGS"],
        rotation=None,
    ),
    "many-groups": Suite(
        '256 groups, and the loss of the node that runs half of them (root, long); ARGS="-x"',
        ["$BIN/pytest -q -s tests/e2e/failover/test_many_groups.py $ARGS"],
        rotation=None,
    ),
    "upgrade": Suite(
        'rolling upgrade with a database, a directory and the manager (root, long); HASYS_OLD=COMMIT ARGS="-x"',
        ["$BIN/pytest -q -s tests/e2e/upgrade $ARGS"],
        rotation=None,
    ),
    "etcd": Suite(
        "etcd as the store: engine, simulation, commands, linearizability, faults and migration (root, long)",
        [
            (
                "$BIN/pytest -q tests/conformance/test_etcd.py tests/sim/test_grants_etcd.py "
                "tests/integration/cli/test_etcd.py tests/e2e/etcd/test_etcd.py "
                "tests/e2e/etcd/test_etcd_separate_network.py tests/e2e/etcd/test_etcd_edge_cases.py "
                "tests/e2e/etcd/test_etcd_migration.py $ARGS"
            ),
            "$BIN/python -m tests.chaos.linearize --etcd",
            "$MAKE matrix-etcd",
        ],
        rotation=None,
    ),
    "matrix-etcd": Suite(
        'the failover tests with etcd as the store (root, long); ARGS="-x"',
        [
            (
                "HASYS_LAB_STORE=etcd $BIN/pytest -q tests/e2e/failover/test_failover_loss.py "
                "tests/e2e/failover/test_failover_processes.py tests/e2e/failover/test_public_network.py tests/e2e/matrix"
                " $ARGS"
            )
        ],
    ),
    "matrix": Suite(
        'every test that proves a row of docs/development/matrix.md (root, long); ARGS="-x"',
        ["$BIN/python -m tests.e2e.matrix $ARGS"],
        rotation=None,
    ),
    "install-test": Suite(
        'install, use and remove the packages on bare Debian machines (root, long); ARGS="--suite trixie"',
        ["$BIN/python -m tools.packages --reuse deb", "$BIN/pytest -q -s tests/e2e/install $ARGS"],
        packages="mmdebstrap dpkg-dev elfutils",
    ),
    "package-test": Suite(
        "install, upgrade and remove the packages, and run the acceptance script (root, long)",
        ["$BIN/python -m tools.packages --reuse deb rpm", "$BIN/pytest -q -s tests/e2e/packages $ARGS"],
        packages="mmdebstrap dpkg-dev elfutils rpm createrepo-c",
    ),
    "arm64": Suite(
        "a failover of two emulated nodes that run the ARM64 package (root, QEMU, long)",
        [
            "$BIN/python -m tools.packages --reuse deb --machine aarch64",
            "$BIN/pytest -q -s tests/e2e/arm64 $ARGS",
        ],
        packages="mmdebstrap dpkg-dev elfutils qemu-system-arm kmod cpio",
    ),
    "manual": Suite(
        'run the commands of the tutorial and the guides on Debian machines (root, long); ARGS="-k backup"',
        [
            "$BIN/python -m tools.packages --reuse deb",
            "$BIN/pytest -q -n 3 --dist load --maxschedchunk 1 tests/e2e/manual $ARGS",
        ],
        packages="mmdebstrap dpkg-dev elfutils",
    ),
    "applications": Suite(
        'protect real applications on two Debian servers (root, micromamba, long); ARGS="-k wordpress"',
        [
            "sh tools/compose.sh",
            "sh tools/mysql.sh",
            "$BIN/python -m tools.packages --reuse deb",
            "$BIN/pytest -q -n 2 --dist load --maxschedchunk 1 tests/e2e/applications $ARGS",
        ],
        packages="mmdebstrap dpkg-dev elfutils",
    ),
    "host-networks": Suite(
        "firewalld, ufw, NetworkManager, systemd-networkd, Docker; bonds, VLANs and bridges (root, long)",
        [
            "$BIN/python -m tools.packages --reuse deb",
            "$BIN/pytest -q -s tests/e2e/host_networks tests/e2e/vm/test_stacked_interfaces.py $ARGS",
        ],
        packages="$GUESTS dpkg-dev elfutils",
    ),
    "old-systems": Suite(
        'replicated directories on Linux 5.10, and hasys on glibc 2.28 (root, QEMU, long); ARGS="-k glibc"',
        ["sh tools/guest-python.sh", "sh tools/glibc.sh", "$BIN/pytest -q tests/e2e/old_systems $ARGS"],
        packages="$GUESTS",
    ),
    "vm-test": Suite(
        "real boots, power cuts, watchdogs, DRBD and IPVS in QEMU guests (root, half an hour)",
        [
            "sh tools/guest-python.sh",
            "$BIN/python -m tools.packages --reuse deb",
            "$BIN/pytest -q -s tests/e2e/vm $ARGS",
        ],
        packages="$GUESTS mariadb-server dpkg-dev elfutils qemu-utils qemu-block-extra",
    ),
    "oldkernel": Suite(
        'failover in Debian 11 guests with cgroup v1 and v2 (root, QEMU, long); ARGS="-k legacy"',
        ["sh tools/guest-python.sh", "HASYS_VM_BOOT=${HASYS_VM_BOOT:-900} $BIN/pytest -q -s tests/e2e/oldkernel $ARGS"],
        packages="$GUESTS",
    ),
    "selinux": Suite(
        "failover and 'hasys doctor' under SELinux and AppArmor, in guests (root, long)",
        ["sh tools/guest-python.sh", "$BIN/pytest -q -s tests/e2e/vm/test_selinux.py $ARGS"],
        packages="$GUESTS mariadb-client",
    ),
    "lowest": Suite(
        "the fast tests and demo with the lowest dependency versions that pyproject.toml allows (root, long)",
        ["$BIN/python tools/compat_matrix.py lowest"],
    ),
    "newest": Suite(
        "the fast tests and demo with the newest dependency versions (root, long)",
        ["$BIN/python tools/compat_matrix.py newest"],
    ),
    "sdk": Suite(
        "build the Python, Node.js and Go clients in dist/, and run their examples on a cluster (root)",
        ['VENV="$VENV" sh tools/sdk.sh', "$BIN/pytest -q tests/e2e/sdk $ARGS"],
        packages="golang-go golang-google-grpc-dev golang-google-protobuf-dev golang-gopkg-yaml.v3-dev",
    ),
    "wine": Suite(
        "the command line, a witness and the web manager with Python for Windows, under Wine (root, long)",
        [
            "$BIN/mypy --platform win32 --follow-imports silent hasys/portable",
            "$BIN/python -m tools.packages --reuse wheel",
            'VENV="$VENV" sh tools/wine.sh dist/windows/*.whl',
            "$BIN/pytest -q tests/e2e/windows $ARGS",
        ],
    ),
    "ansible": Suite(
        "build the Ansible collection in dist/, and run its playbooks on lab machines (root, long)",
        ['VENV="$VENV" sh tools/ansible.sh', "$BIN/pytest -q tests/e2e/ansible $ARGS"],
    ),
}
