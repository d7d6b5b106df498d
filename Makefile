# `make help` lists the main targets. `make suites` lists those whose description begins with "suite:" or "tool:".
VENV   := .venv
BIN    := $(VENV)/bin
# The Debian packages for the Python environment, for the demo, and for most tests. Some suites install more.
APT_VENV := python3-venv gcc python3-dev ca-certificates
APT_DEMO := mount util-linux nftables libnftables1 iproute2
APT    := $(APT_DEMO) git netbase curl \
	iputils-arping procps nginx-light keepalived e2fsprogs xfsprogs btrfs-progs systemd postgresql slapd haproxy bind9 \
	pgbackrest restic rclone openssh-server pgbouncer bird2 frr \
	bind9-dnsutils etcd-server etcd-client fence-agents resource-agents kmod redis-server spin
PACEMAKER := pacemaker pacemaker-cli-utils pacemaker-resource-agents corosync crmsh dbus
PATRONI := patroni python3-etcd vip-manager
POSTGRESQL_VERSIONS := 13 14 15 16 17 18
INSTALLED := $(VENV)/.installed
CATALOG := hasys/locale/ko.mo
STAMP  := $(INSTALLED) $(CATALOG)
NODE   := $(VENV)/.node
HELP   := hasys/manager/help/index.html.gz

# Without cached bytecode, every process of every test would compile hasys again.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: test-setup ci-setup quick static web-and-docs $(shell sed -n 's/^\([a-z0-9-]*\):.*\#\# .*/\1/p' $(MAKEFILE_LIST))

# Prints the targets whose description matches $(1), without the prefix of the description.
list = awk -F':.*\#\# ' '/^[a-z0-9-]+:.*\#\# / && $(1) {sub(/^(suite|tool): /, "", $$2); printf "  %-18s %s\n", $$1, $$2}' \
	$(MAKEFILE_LIST)

help:  ## list the main targets
	@echo 'Usage: make TARGET'
	@$(call list,$$2 !~ /^(suite|tool): / && $$1 != "help")

suites:  ## list the suites of `make e2e`, and the development tools
	@echo 'Suites: make e2e SUITE=NAME, or make NAME'
	@$(call list,$$2 ~ /^suite: /)
	@echo 'Tools: make NAME'
	@$(call list,$$2 ~ /^tool: /)

$(INSTALLED): requirements.lock pyproject.toml setup.py $(wildcard hasys/directories/native/*.[ch]) tools/setup.sh $(BIN)/python
	@PYTHON="$(PYTHON)" VENV=$(VENV) APT="$(APT_VENV)" sh tools/setup.sh
	@touch $@

$(CATALOG): $(wildcard hasys/locale/*.po) | $(INSTALLED)
	@$(BIN)/python -m tools.messages --compile

$(BIN)/python:  # The file is missing before the first setup, and after the system's Python has changed version.

setup: $(STAMP)  ## install the Python environment in .venv

test-setup: $(STAMP)  # Without root, the tests whose programs are missing are skipped.
	@sh tools/debian.sh --if-root $(APT)

ci-setup: $(STAMP)
	@sh tools/debian.sh $(APT) $(PACEMAKER) $(PATRONI) chromium-headless-shell mariadb-server
	@sh tools/postgresql.sh 17

demo: $(STAMP)  ## run a cluster on this machine and show a failover (root)
	@sh tools/debian.sh $(APT_DEMO) $(if $(filter --data,$(ARGS)),postgresql)
	@$(BIN)/hasys demo $(ARGS)

page: $(STAMP) web $(HELP)  ## run the demo in the web manager, where you inject the faults (root)
	@sh tools/debian.sh $(APT_DEMO)
	@$(BIN)/hasys demo --manager

# An unexpected skip is a failure: see tests/skips.py.
test: export HASYS_STRICT_SKIPS := 1

test: $(STAMP)  ## run the static checks, the unit tests and the simulations (no root)
	@$(MAKE) --no-print-directory --keep-going --jobs=2 SIDES=1 quick static

test-changed: $(STAMP)  ## run the tests that cover your uncommitted changes; BASE=origin/main includes commits
	@$(BIN)/python -m tests.changed --base "$(or $(BASE),HEAD)" $(ARGS)

# tools/checks/steps.py lists the steps of these three targets. Each skips what has passed on the same sources.
ci: ci-setup  ## run what CI runs after `make test`: real processes, clusters and a browser (root); STEPS=lab ARGS=--status
	@$(BIN)/python -m tools.checks ci $(STEPS) --make "$(MAKE)" $(ARGS)

release-check: ci-setup  ## test every feature once, as a release requires (root, hours); STEPS="deep long" ARGS=--status
	@$(BIN)/python -m tools.checks release $(STEPS) --make "$(MAKE)" $(ARGS)

test-all: test-setup  ## run the suites that CI omits, oldest result first (root); ARGS="--minutes 480" SUITES="deep long"
	@sh tools/postgresql.sh $(POSTGRESQL_VERSIONS)
	@$(BIN)/python -m tools.checks rotation $(SUITES) --make "$(MAKE)" $(ARGS)

# Only these two targets run their parts in parallel. The clusters of the others have one-second leases.
static:
	@nice -n 10 $(MAKE) --keep-going SIDES= ARGS= check
web-and-docs: $(STAMP)
	@$(MAKE) --keep-going --jobs=2 --output-sync=target SIDES=1 ARGS= web web-check docs
ifneq ($(SIDES),1)
.NOTPARALLEL:
endif

check: lint types layers proto-check  ## check style, types, import layers and generated code

lint: $(STAMP)  ## tool: run ruff, and check the C extension for compiler warnings
	@$(BIN)/ruff check hasys witness tests bench tools web examples ansible
	@$(BIN)/ruff format --check hasys witness tests bench tools web examples ansible
	@$(CC) -fsyntax-only -Wall -Wextra -Werror \
		-I$$($(BIN)/python -c 'import sysconfig; print(sysconfig.get_path("include"))') hasys/directories/native/*.c

types: $(STAMP)  ## tool: run mypy in strict mode
	@$(BIN)/mypy

layers: $(STAMP)  ## tool: check the import contracts
	@$(BIN)/lint-imports

# A test in QUICK needs no root and no server, and never waits for the real clock.
QUICK := tests/unit tests/project tests/compatibility tests/fuzz tests/scenarios tests/sim
INTEGRATION := tests/integration '--ignore-glob=*/kernel' tests/conformance tests/chaos tests/security tests/models
# The report has the result and the duration of every test.
PYTEST = $(BIN)/pytest -q --durations=25 --junitxml=out/reports/$@.xml
FAST = $(PYTEST) -n 2 --dist worksteal -m "not deep"

# These tests only compute, so their timeout must not measure how busy the machine is. It still ends an endless loop.
quick: $(STAMP)
	@$(FAST) --timeout=900 $(QUICK) $(ARGS)

unit: $(STAMP)  ## run only the unit tests of `make test`
	@$(FAST) tests/unit $(ARGS)

integration: test-setup  ## run the tests with real processes, sockets and servers that need no cluster, and the models
	@$(FAST) -n 3 $(INTEGRATION) $(ARGS)

coverage: test-setup  ## tool: record which source files the tests without a cluster run, for `make test-changed`
	@rm -rf out/coverage
	-@$(FAST) -p tests.coverage_map --timeout 0 $(QUICK) $(INTEGRATION) $(ARGS)
	@$(BIN)/python -m tests.coverage_map

ALL_SUITES = $(shell sed -n 's/^\([a-z0-9-]*\):.*\#\# suite: .*/\1/p' $(MAKEFILE_LIST))

e2e:  ## run one suite, for example SUITE=lab (most need root); without SUITE, list the suites
	$(if $(filter-out $(ALL_SUITES),$(SUITE)),$(error unknown suite '$(SUITE)'; run 'make suites' for the list))
	@$(MAKE) --no-print-directory $(or $(SUITE),suites)

sim: $(STAMP)  ## suite: simulate the store in virtual time under every fault (long); ARGS="--minutes 10 --seed 1"
	@$(BIN)/python -m tests.sim.store $(ARGS)

sim-leases: $(STAMP)  ## suite: simulate the lease protocol in virtual time, with random histories (long)
	@$(BIN)/python -m tests.sim.grants $(ARGS)

histories: $(STAMP)  ## suite: every simulation of `make test`, with 30 times as many histories (long); TIMES=30
	@HASYS_TIMES=$(or $(TIMES),30) $(BIN)/pytest -q -n 2 --dist worksteal --timeout 0 tests/sim tests/scenarios $(ARGS)

linearize: test-setup  ## suite: check that real stores are linearizable under faults (long); ARGS="--minutes 10 --seed 1"
	@$(BIN)/python -m tests.chaos.linearize $(ARGS)

linearize-etcd: test-setup  ## suite: check linearizability with etcd as the store (long); ARGS="--minutes 10 --seed 1"
	@$(BIN)/python -m tests.chaos.linearize --etcd $(ARGS)

planted-bugs: test-setup  ## suite: the tests must detect one-line bugs in a copy of the sources (root); ARGS="epoch-ignored"
	@$(BIN)/python -m tests.planted_bugs $(ARGS)

fuzz: $(STAMP)  ## suite: coverage-guided fuzzing of every decoder (long); ARGS="--seconds 600 manifest lease"
	@$(BIN)/pip install -qq --disable-pip-version-check --no-deps --require-hashes -r tests/fuzz/requirements.txt
	@$(BIN)/python -m tests.fuzz $(ARGS)

lifecycle: test-setup  ## suite: random faults and operator commands must lose no acknowledged write (root, long); ARGS="--minutes 30 --seed 1"
	@$(BIN)/python -m tests.e2e.randomized.lifecycle $(ARGS)

chaos: test-setup  ## suite: two or three simultaneous random faults on a live cluster (root, long); ARGS="--minutes 30 --seed 1"
	@$(BIN)/python -m tests.e2e.randomized.storm $(ARGS)

disasters: test-setup  ## suite: random site outages, WAN failures and operator commands (root, long); ARGS="--minutes 30 --seed 1"
	@$(BIN)/python -m tests.e2e.randomized.disasters $(ARGS)

restarts: test-setup  ## suite: redundancy must return within 10 s of each graceful member restart (root, long); ARGS="--times 1000 --labs 2"
	@$(BIN)/python -m tests.e2e.randomized.restarts $(ARGS)

silences: test-setup  ## suite: repeated silent node losses must stay within the failover bound (root, long); ARGS="--times 100 --profile fast"
	@$(BIN)/python -m tests.e2e.randomized.silences $(ARGS)

endurance: test-setup  ## suite: minutes of each kind of overload must cause no failover (root, long); ARGS="--minutes 10 --only disk"
	@$(BIN)/python -m tests.e2e.randomized.endurance $(ARGS)

powercuts: test-setup  ## suite: real stores on disks that lose unsynced writes (root, long); ARGS="--times 50"
	@$(BIN)/python -m tests.chaos.powercuts $(ARGS)

kills: test-setup  ## suite: killing real stores must lose no acknowledged write (long); ARGS="--times 1000"
	@$(BIN)/python -m tests.chaos.kills $(ARGS)

directories: test-setup  ## suite: random faults of replicated directory workers (root, long); ARGS="--minutes 10 --seed 1 --nodes 3 --write-back"
	@$(BIN)/python -m tests.integration.directories.kernel.random $(ARGS)

databases: test-setup  ## suite: failovers and switchovers of real databases while a client writes (root, long); TIMES=20 MINUTES=60 SEED=1 SWITCHOVERS=500
	@sh tools/debian.sh mariadb-server
	@HASYS_SWITCHOVERS=$(or $(SWITCHOVERS),500) HASYS_TIMES=$(or $(TIMES),20) HASYS_MINUTES=$(or $(MINUTES),2) HASYS_SEED=$(or $(SEED),1) $(BIN)/pytest -q -s tests/e2e/databases $(ARGS)

adoption: test-setup  ## suite: repeated and interrupted adoptions from keepalived, Pacemaker and Patroni (root, long); TIMES=20 ARGS="-k patroni"
	@sh tools/debian.sh $(PACEMAKER) $(PATRONI)
	@HASYS_TIMES=$(or $(TIMES),20) $(BIN)/pytest -q -s tests/e2e/adoption $(ARGS)

promotable: test-setup  ## suite: random faults of a promotable Redis and MariaDB while a client writes (root, long); TIMES=20 SEED=1
	@sh tools/debian.sh resource-agents redis-server mariadb-server bc
	@HASYS_TIMES=$(or $(TIMES),20) HASYS_SEED=$(or $(SEED),1) $(BIN)/pytest -q -s tests/e2e/promotable $(ARGS)

shares: test-setup  ## suite: NFS and Samba clients while their share moves to another node (root)
	@sh tools/debian.sh samba smbclient nfs-ganesha nfs-ganesha-vfs rpcbind libnfs13
	@$(BIN)/pytest -q tests/e2e/shares $(ARGS)

monitoring: test-setup  ## suite: the alert rules and the dashboard, checked with Prometheus (root)
	@sh tools/debian.sh prometheus
	@$(BIN)/pytest -q tests/e2e/monitoring $(ARGS)

MODULES := hasys/modules/library/*/test.yaml

modules: test-setup  ## suite: install modules with the real programs, then kill, move and power them off (root, long); TIMES=5 ARGS="-k redis"
	@sh tools/debian.sh curl resource-agents dnf rpm ovmf swtpm swtpm-tools $$(sed -n 's/^packages: \[\(.*\)\]/\1/p' $(MODULES) | tr -d ,)
	@HASYS_TIMES=$(or $(TIMES),5) $(BIN)/pytest -q -s tests/e2e/modules $(ARGS)

GUESTS := qemu-system-x86 mmdebstrap flex bison bc xz-utils

arbiter: test-setup  ## suite: the arbiter on real NFS, SMB and S3 servers, in guests (root, QEMU, long); ARGS="-k nfs"
	@sh tools/debian.sh $(GUESTS) samba smbclient
	@$(BIN)/pytest -q -s tests/e2e/arbiter $(ARGS)

modules-drbd: test-setup  ## suite: the same faults for modules with their data on DRBD, in guests (root, QEMU, long); TIMES=5 ARGS="-k mariadb"
	@sh tools/debian.sh $(GUESTS) $$(sed -n 's/^packages: \[\(.*\)\]/\1/p' $(MODULES) | tr -d ,)
	@HASYS_TIMES=$(or $(TIMES),5) $(BIN)/pytest -q -s tests/e2e/vm/test_modules.py $(ARGS)

postgresql: test-setup  ## suite: PostgreSQL replication on real servers: all tests, then random faults (root, long); ARGS="--minutes 10 --seed 1"
	@sh tools/debian.sh faketime
	@$(BIN)/pytest -q tests/integration/postgresql/kernel
	@$(MAKE) --no-print-directory postgresql-faults

postgresql-versions: test-setup  ## suite: the PostgreSQL tests on each major version (root, long); POSTGRESQL_VERSIONS="13 18" ARGS="-m 'not deep'"
	@sh tools/debian.sh faketime
	@sh tools/postgresql.sh $(POSTGRESQL_VERSIONS)
	@sh tools/pgbackrest.sh
	@failed=; for version in $(POSTGRESQL_VERSIONS); do \
		[ -d /usr/lib/postgresql/$$version/bin -o -d /opt/hasys-tests/postgresql/$$version ] || \
			{ failed="$$failed $$version(missing)"; continue; }; \
		echo "PostgreSQL $$version"; \
		HASYS_POSTGRESQL=$$version $(BIN)/pytest -q tests/integration/postgresql/kernel \
			tests/e2e/two_nodes/test_two_nodes_postgresql.py $(ARGS) || failed="$$failed $$version"; \
	done; [ -z "$$failed" ] || { echo "failed on PostgreSQL$$failed"; exit 1; }

postgresql-faults: test-setup  ## suite: only the random faults of PostgreSQL replication (root, long); ARGS="--minutes 10 --seed 1"
	@$(BIN)/python -m tests.integration.postgresql.kernel.random $(ARGS)
	@$(BIN)/python -m tests.integration.postgresql.kernel.random --mode mixed $(ARGS)

# The lab runs the kernel directories of tests/integration, and each directory of tests/e2e that is not listed here.
OWN_TARGET := $(addprefix tests/e2e/,ansible applications arbiter arm64 browser databases host_networks install manual modules monitoring old_systems oldkernel packages promotable sdk shares vm windows)
CLUSTERS := $(filter-out $(OWN_TARGET),$(patsubst %/__init__.py,%,$(sort $(wildcard tests/e2e/*/__init__.py))))
DRIVERS := $(sort $(wildcard tests/integration/*/kernel))
KERNELS := $(CLUSTERS) $(DRIVERS)
LAB = $(PYTEST) -n 3 --dist loadfile --no-loadscope-reorder

lab: test-setup  ## suite: the short tests of clusters and kernel drivers, in namespaces (root)
	@$(LAB) -m "(smoke or not (deep or long)) and not exclusive" $(KERNELS)

kernel: test-setup  ## suite: only the kernel drivers of `make lab`, without whole clusters (root)
	@$(LAB) -m "not (deep or long or exclusive)" $(DRIVERS) $(ARGS)

overload: test-setup  ## suite: the tests that saturate this machine or need it idle; run nothing else meanwhile (root)
	@$(PYTEST) -m exclusive $(KERNELS)

deep: test-setup  ## suite: the tests marked deep: restarts, upgrades, systemd, operation without a majority (root, long)
	@sh tools/debian.sh samba samba-ad-provision samba-dsdb-modules samba-vfs-modules smbclient mariadb-server bc $(PACEMAKER) $(PATRONI) \
		redis-server tgt qemu-utils qemu-block-extra chromium-headless-shell
	@sh tools/postgresql.sh 17
	@sh tools/minio.sh
	@$(LAB) -m "deep and not long" $(KERNELS) tests/sim tests/conformance tests/integration/node \
		tests/integration/postgresql $(ARGS)
	@$(MAKE) --no-print-directory browser MARKS=deep

long: test-setup  ## suite: the tests marked long, one at a time: etcd, upgrades, two nodes, the matrix, large clusters (root, long)
	@sh tools/debian.sh faketime $(PACEMAKER) $(PATRONI)
	@$(BIN)/pytest -q --durations=25 -m long $(KERNELS) $(ARGS)

two-nodes: test-setup  ## suite: every row of docs/guides/two-servers.md on real nodes (root, long); ARGS="-x"
	@$(BIN)/pytest -q tests/e2e/two_nodes/test_two_nodes.py tests/e2e/two_nodes/test_two_nodes_arbiter.py \
		tests/e2e/two_nodes/test_two_nodes_alone_allowed.py tests/e2e/two_nodes/test_two_nodes_gateway.py $(ARGS)

story: test-setup  ## suite: status, events, alerts and reports must tell the truth about ordinary faults (root, long); ARGS="-k gateway"
	@$(BIN)/pytest -q -s tests/e2e/story $(ARGS)

observers: test-setup  ## suite: three voters and eight observers, which only run groups (root, long); ARGS="-x"
	@$(BIN)/pytest -q -s tests/e2e/membership/test_observers.py $(ARGS)

many-groups: test-setup  ## suite: 256 groups, and the loss of the node that runs half of them (root, long); ARGS="-x"
	@$(BIN)/pytest -q -s tests/e2e/failover/test_many_groups.py $(ARGS)

upgrade: test-setup  ## suite: rolling upgrade with a database, a directory and the manager (root, long); HASYS_OLD=COMMIT ARGS="-x"
	@$(BIN)/pytest -q -s tests/e2e/upgrade $(ARGS)

etcd: test-setup  ## suite: etcd as the store: engine, simulation, commands, linearizability, faults and migration (root, long)
	@$(BIN)/pytest -q tests/conformance/test_etcd.py tests/sim/test_grants_etcd.py tests/integration/cli/test_etcd.py \
		tests/e2e/etcd/test_etcd.py tests/e2e/etcd/test_etcd_separate_network.py \
		tests/e2e/etcd/test_etcd_edge_cases.py tests/e2e/etcd/test_etcd_migration.py $(ARGS)
	@$(BIN)/python -m tests.chaos.linearize --etcd
	@$(MAKE) matrix-etcd

matrix-etcd: test-setup  ## suite: the failover tests with etcd as the store (root, long); ARGS="-x"
	@HASYS_LAB_STORE=etcd $(BIN)/pytest -q tests/e2e/failover/test_failover_loss.py tests/e2e/failover/test_failover_processes.py \
		tests/e2e/failover/test_public_network.py tests/e2e/matrix $(ARGS)

matrix: test-setup  ## suite: every test that proves a row of docs/development/matrix.md (root, long); ARGS="-x"
	@$(BIN)/python -m tests.e2e.matrix $(ARGS)

install-test: test-setup  ## suite: install, use and remove the packages on bare Debian machines (root, long); ARGS="--suite trixie"
	@sh tools/debian.sh mmdebstrap dpkg-dev elfutils
	@$(BIN)/python -m tools.packages --reuse deb
	@$(BIN)/pytest -q -s tests/e2e/install $(ARGS)

package-test: test-setup  ## suite: install, upgrade and remove hasys and hasys-python with apt and dnf (root, micromamba, long)
	@sh tools/debian.sh mmdebstrap dpkg-dev elfutils rpm createrepo-c
	@$(BIN)/python -m tools.packages --reuse deb rpm python
	@$(BIN)/pytest -q -s tests/e2e/packages $(ARGS)

arm64: test-setup  ## suite: a failover of two emulated nodes that run the ARM64 packages (root, QEMU, micromamba, long)
	@sh tools/debian.sh mmdebstrap dpkg-dev elfutils qemu-system-arm kmod cpio
	@$(BIN)/python -m tools.packages --reuse deb python --machine aarch64
	@$(BIN)/pytest -q -s tests/e2e/arm64 $(ARGS)

manual: test-setup  ## suite: run the commands of the tutorial and the guides on Debian machines (root, long); ARGS="-k backup"
	@sh tools/debian.sh mmdebstrap dpkg-dev elfutils
	@$(BIN)/python -m tools.packages --reuse deb
	@$(BIN)/pytest -q -n 3 --dist load --maxschedchunk 1 tests/e2e/manual $(ARGS)

applications: test-setup  ## suite: protect real applications on two Debian servers (root, micromamba, long); ARGS="-k wordpress"
	@sh tools/debian.sh mmdebstrap dpkg-dev elfutils
	@sh tools/compose.sh
	@$(BIN)/python -m tools.packages --reuse deb
	@$(BIN)/pytest -q -n 2 --dist load --maxschedchunk 1 tests/e2e/applications $(ARGS)

host-networks: test-setup  ## suite: firewalld, ufw, NetworkManager, systemd-networkd, Docker; bonds, VLANs and bridges (root, long)
	@sh tools/debian.sh $(GUESTS) dpkg-dev elfutils
	@$(BIN)/python -m tools.packages --reuse deb
	@$(BIN)/pytest -q -s tests/e2e/host_networks tests/e2e/vm/test_stacked_interfaces.py $(ARGS)

old-systems: test-setup  ## suite: replicated directories on Linux 5.10, and hasys on glibc 2.28 (root, QEMU, long); ARGS="-k glibc"
	@sh tools/debian.sh $(GUESTS)
	@sh tools/guest-python.sh
	@sh tools/glibc.sh
	@$(BIN)/pytest -q tests/e2e/old_systems $(ARGS)

vm-test: test-setup  ## suite: real boots, power cuts, watchdogs, DRBD and IPVS in QEMU guests (root, half an hour)
	@sh tools/debian.sh $(GUESTS) mariadb-server dpkg-dev elfutils qemu-utils qemu-block-extra
	@$(BIN)/python -m tools.packages --reuse deb
	@$(BIN)/pytest -q -s tests/e2e/vm $(ARGS)

oldkernel: test-setup  ## suite: failover in Debian 11 guests with cgroup v1 and v2 (root, QEMU, micromamba, long); ARGS="-k legacy"
	@sh tools/debian.sh $(GUESTS)
	@sh tools/guest-python.sh
	@HASYS_VM_BOOT=$${HASYS_VM_BOOT:-900} $(BIN)/pytest -q -s tests/e2e/oldkernel $(ARGS)

selinux: test-setup  ## suite: failover and 'hasys doctor' under SELinux and AppArmor, in guests (root, long)
	@sh tools/debian.sh $(GUESTS) mariadb-client
	@$(BIN)/pytest -q -s tests/e2e/vm/test_selinux.py $(ARGS)

bench: test-setup  ## measure failover against keepalived and Pacemaker (root, long); ARGS="--runs 30"
	@sh tools/debian.sh pacemaker corosync pacemaker-cli-utils resource-agents
	@$(BIN)/python -m bench.failover $(ARGS)

bench-store: test-setup  ## tool: measure the store against etcd and PySyncObj (root to install etcd, long); ARGS="--quick --only writes"
	@sh tools/debian.sh etcd-server etcd-client
	@$(BIN)/python -m bench.store $(ARGS)

bench-databases: test-setup  ## tool: measure replicated PostgreSQL against Patroni (root, long); ARGS="--runs 10 --product hasys"
	@sh tools/debian.sh postgresql patroni etcd-server etcd-client python3-etcd vip-manager
	@$(BIN)/python -m bench.databases $(ARGS)

proto: $(STAMP)  ## tool: generate hasys/v1 from proto/
	@VENV=$(VENV) sh tools/proto.sh hasys/v1

proto-check: $(STAMP)  ## tool: check that the generated code is up to date
	@VENV=$(VENV) sh tools/proto.sh --check

korean: $(INSTALLED)  ## tool: add new messages to the Korean catalog, hasys/locale/ko.po, and compile it
	@$(BIN)/python -m tools.messages

pythons: test-setup  ## suite: the lock file, fast tests and demo with each Python found (root, long); PYTHON="python3.12 /opt/py/bin/python3.14"
	@PYTHON="$(PYTHON)" $(BIN)/python tools/compat_matrix.py pythons

NEWEST_PYTHON = $(shell sed -n 's/.*Python :: \(3\.[0-9]*\)".*/\1/p' pyproject.toml | tail -n 1)
NEWEST_PREFIX = /opt/hasys-tests/python/$(NEWEST_PYTHON)

newest-python:  ## suite: the same with only the newest supported Python, from conda-forge (root, micromamba); HASYS_TEST_PATHS=tests/unit
	@[ -x $(NEWEST_PREFIX)/bin/python ] || micromamba create -q -y -p $(NEWEST_PREFIX) -c conda-forge python=$(NEWEST_PYTHON)
	@$(MAKE) --no-print-directory pythons PYTHON=$(NEWEST_PREFIX)/bin/python

lowest newest: test-setup
	@PYTHON="$(PYTHON)" $(BIN)/python tools/compat_matrix.py $@

lowest:  ## suite: the fast tests and demo with the lowest dependency versions that pyproject.toml allows (root, long)
newest:  ## suite: the fast tests and demo with the newest dependency versions (root, long)

pips: $(STAMP)  ## suite: install the lock file offline with each pip since 22.0 (long)
	@$(BIN)/python tools/compat_matrix.py pips

lock:  ## tool: pin every dependency, with hashes
	@sh tools/lock.sh

packages: $(STAMP)  ## build the wheel, sdist, .deb and .rpm in dist/; ARGS="deb --machine aarch64"
	@sh tools/debian.sh git rpm lintian elfutils
	@$(BIN)/python -m tools.packages $(ARGS)

sdk: test-setup $(NODE)  ## suite: build the Python, Node.js and Go clients in dist/, and run their examples on a cluster (root)
	@sh tools/debian.sh golang-go golang-google-grpc-dev golang-google-protobuf-dev golang-gopkg-yaml.v3-dev
	@VENV="$(abspath $(VENV))" sh tools/sdk.sh
	@$(BIN)/pytest -q tests/e2e/sdk $(ARGS)

wine: test-setup  ## suite: the command line, a witness and the web manager with Python for Windows, under Wine (root, long)
	@$(BIN)/mypy --platform win32 --follow-imports silent hasys/portable
	@$(BIN)/python -m tools.packages --reuse wheel
	@VENV=$(VENV) sh tools/wine.sh dist/windows/*.whl
	@$(BIN)/pytest -q tests/e2e/windows $(ARGS)

ansible: test-setup  ## suite: build the Ansible collection in dist/, and run its playbooks on lab machines (root, long)
	@VENV="$(abspath $(VENV))" sh tools/ansible.sh
	@$(BIN)/pytest -q tests/e2e/ansible $(ARGS)

# The web manager's user interface is built with this machine's Node.js, or with one that is installed in .venv.
web web-check sdk web/node_modules/.package-lock.json: export PATH := $(abspath $(BIN)):$(PATH)
PAGE := web/node_modules/.package-lock.json

$(NODE): $(INSTALLED) web/nodejs.py web/requirements.txt
	@$(BIN)/python web/nodejs.py $(VENV)
	@touch $@

$(PAGE): web/package-lock.json | $(NODE)
	@cd web && npm ci --silent
	@touch $@

CALLS := web/src/generated/hasys/v1/objects_pb.ts

$(CALLS): $(PAGE) web/buf.gen.yaml $(wildcard proto/hasys/manager/v1/*.proto proto/hasys/v1/*.proto)
	@cd web && npm run --silent generate

web: $(CALLS)  ## tool: build the web manager's user interface in hasys/manager/page
	@cd web && npm run --silent build -- --logLevel warn

web-check: $(CALLS)  ## suite: the type checks, style checks and unit tests of the web manager's user interface
	@cd web && npm run --silent check && npm run --silent test

# The directories are prerequisites too, so that the removal of a page causes a build.
# Without the dot, "docs" would mean the target below.
$(HELP): $(STAMP) mkdocs.yml $(wildcard *.md examples/*.yaml) $(shell find docs/. tools/manual/theme) $(wildcard tools/manual/*.* hasys/cli/manual/*.py)
	@$(BIN)/python -m tools.manual

docs: $(STAMP)  ## build the manual as a site in out/site, and as the web manager's help; ARGS="--serve" serves it on 127.0.0.1
	@$(BIN)/python -m tools.manual $(ARGS)

BUILT := hasys/manager/page/index.html
$(BUILT): $(wildcard $(shell git ls-files web proto hasys/locale docs/reference 2>/dev/null))
	@$(MAKE) --no-print-directory web

browser: test-setup $(BUILT) $(HELP)  ## suite: the web manager in a real browser, on a real cluster (root)
	@sh tools/debian.sh chromium-headless-shell
	@$(PYTEST) -n 2 --dist loadfile -m "$(or $(MARKS),not deep)" tests/e2e/browser $(ARGS)

pictures: test-setup web  ## tool: regenerate the screenshots of the web manager's manual (root)
	@sh tools/debian.sh chromium-headless-shell
	@HASYS_PICTURES=1 $(BIN)/pytest -q tests/e2e/browser/test_manual.py

screenshots: test-setup web  ## tool: check every page of the web manager and save its screenshots in out/screenshots (root)
	@sh tools/debian.sh chromium-headless-shell
	@HASYS_SCREENSHOTS=out/screenshots $(BIN)/pytest -q -m deep tests/e2e/browser/test_all_pages.py $(ARGS)

clean:  ## remove the environment and all build output
	@rm -rf $(VENV) out build dist *.egg-info web/node_modules hasys/manager/page hasys/manager/help .mypy_cache .ruff_cache .pytest_cache .hypothesis
