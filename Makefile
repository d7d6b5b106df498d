# One word per task; `make help` lists them.
VENV   := .venv
BIN    := $(VENV)/bin
# Every Debian package that `make test` needs. The suites of `make test-all` install their own.
APT    := python3-venv gcc python3-dev git ca-certificates netbase curl mount util-linux nftables libnftables1 iproute2 \
	iputils-arping procps nginx-light keepalived e2fsprogs xfsprogs btrfs-progs systemd postgresql slapd haproxy bind9 \
	bind9-dnsutils etcd-server etcd-client fence-agents
STAMP  := $(VENV)/.installed
NODE   := $(VENV)/.node

# Where the environment forbids to keep bytecode, every process of every test would compile hasys anew.
unexport PYTHONDONTWRITEBYTECODE

.DEFAULT_GOAL := help
.PHONY: fast sources $(shell sed -n 's/^\([a-z-]*\):.*\#\# .*/\1/p' $(MAKEFILE_LIST))

help:  ## this list
	@awk -F':.*## ' '/^[a-z-]+:.*## / {printf "  make %-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

$(STAMP): requirements.lock pyproject.toml setup.py $(wildcard hasys/directories/native/*.[ch]) tools/setup.sh $(BIN)/python
	@PYTHON="$(PYTHON)" VENV=$(VENV) APT="$(APT)" sh tools/setup.sh
	@touch $@

$(BIN)/python:  # it is missing at first, and when the system's Python was replaced by another version

setup: $(STAMP)  ## install everything below .venv, and the Debian packages that the tests use

demo: $(STAMP)  ## a whole cluster on this machine, with a failover to watch (root)
	@$(BIN)/hasys demo $(ARGS)

page: $(STAMP) web  ## the same in the browser: pull the plugs there (root)
	@$(BIN)/hasys demo --manager

# Under these two targets an unexpected skip is a failure: see tests/skips.py.
test test-all: export HASYS_STRICT_SKIPS := 1

test: $(STAMP)  ## everything that CI runs, with a short test of every feature (root)
	@sh tools/debian.sh $(APT) chromium-headless-shell
	@$(MAKE) --no-print-directory --jobs=2 --output-sync=target SIDES=1 fast sources
	@$(MAKE) --no-print-directory --keep-going lab browser overload

SUITES := deep long matrix-etcd databases shares monitoring modules sdk ansible install-test vm-test \
	lifecycle chaos disasters restarts silences endurance directories postgresql-faults \
	sim sim-leases histories linearize linearize-etcd kills powercuts fuzz pythons lowest newest pips
# The randomized suites run briefly here. docs/testing.md gives the lengths for a release.
ARGS_lifecycle         := --minutes 4
ARGS_chaos             := --minutes 2
ARGS_disasters         := --minutes 2
ARGS_restarts          := --times 12
ARGS_silences          := --times 10
ARGS_endurance         := --minutes 0.5
ARGS_postgresql-faults := --minutes 2
ARGS_linearize         := --minutes 1
ARGS_linearize-etcd    := --minutes 1
ARGS_kills             := --times 20
ARGS_powercuts         := --times 10
ARGS_fuzz              := --seconds 10

test-all: export TIMES ?= 2
test-all: $(STAMP)  ## every suite that `make test` leaves out, then a summary (root, hours); SUITES="deep long"
	@sh tools/debian.sh $(APT)
	@sh tools/suites.sh "$(MAKE)" $(SUITES)

# The clusters of `make lab` hold leases of one second, and three of them fill two cores, so nothing runs beside them.
fast:  # after the page: npm writes so much that a store which syncs beside it can lose its lease
	@$(MAKE) SIDES= web web-check unit
sources:
	@nice -n 10 $(MAKE) SIDES= check
ifneq ($(SIDES),1)
.NOTPARALLEL:
endif

check: lint types layers proto-check  ## style, types, layers, generated code

lint: $(STAMP)  ## ruff, and the compiler's warnings
	@$(BIN)/ruff check hasys witness tests bench tools web examples ansible
	@$(BIN)/ruff format --check hasys witness tests bench tools web examples ansible
	@$(CC) -fsyntax-only -Wall -Wextra -Werror \
		-I$$($(BIN)/python -c 'import sysconfig; print(sysconfig.get_path("include"))') hasys/directories/native/*.c

types: $(STAMP)  ## mypy, strict
	@$(BIN)/mypy

layers: $(STAMP)  ## import-linter: who may import whom
	@$(BIN)/lint-imports

# What only computes comes last: at the end nothing else is left to use the time in which a test waits.
FAST := tests/unit tests/integration '--ignore-glob=*/kernel' tests/project tests/compatibility tests/conformance tests/chaos tests/security tests/fuzz tests/scenarios tests/sim

unit: $(STAMP)  ## pure logic and adapters, no root needed
	@$(BIN)/pytest -q --durations=25 -n 2 --dist worksteal -m "not deep" $(FAST)

sim: $(STAMP)  ## the whole store in virtual time under every fault (long); ARGS="--minutes 10 --seed 1"
	@$(BIN)/python -m tests.sim.store $(ARGS)

sim-leases: $(STAMP)  ## the lease protocol in virtual time, in random histories (long)
	@$(BIN)/python -m tests.sim.grants $(ARGS)

histories: $(STAMP)  ## every simulation of `make unit` with thirty times as many histories (long); TIMES=30
	@HASYS_TIMES=$(or $(TIMES),30) $(BIN)/pytest -q -n 2 --dist worksteal --timeout 0 tests/sim tests/scenarios $(ARGS)

linearize: $(STAMP)  ## real stores under faults, history checked (long); ARGS="--minutes 10 --seed 1"
	@$(BIN)/python -m tests.chaos.linearize $(ARGS)

linearize-etcd: $(STAMP)  ## the same with etcd as the store (long); ARGS="--minutes 10 --seed 1"
	@$(BIN)/python -m tests.chaos.linearize --etcd $(ARGS)

fuzz: $(STAMP)  ## coverage-guided, every decoder (long); ARGS="--seconds 600 manifest lease"
	@$(BIN)/pip install -qq --disable-pip-version-check --no-deps --require-hashes -r tests/fuzz/requirements.txt
	@$(BIN)/python -m tests.fuzz $(ARGS)

lifecycle: $(STAMP)  ## faults and operator commands in random order; no acknowledged write is lost (root, long); ARGS="--minutes 30 --seed 1"
	@$(BIN)/python -m tests.e2e.randomized.lifecycle $(ARGS)

chaos: $(STAMP)  ## two and three faults at random on a live cluster (root, long); ARGS="--minutes 30 --seed 1"
	@$(BIN)/python -m tests.e2e.randomized.storm $(ARGS)

disasters: $(STAMP)  ## sites lose power, lines break, operators give their word, at random (root, long); ARGS="--minutes 30 --seed 1"
	@$(BIN)/python -m tests.e2e.randomized.disasters $(ARGS)

restarts: $(STAMP)  ## orderly restarts of single members, redundant again within 10 s (root, long); ARGS="--times 1000 --labs 2"
	@$(BIN)/python -m tests.e2e.randomized.restarts $(ARGS)

silences: $(STAMP)  ## silent drops, each as soon as status says redundant, within its bound (root, long); ARGS="--times 100 --profile fast"
	@$(BIN)/python -m tests.e2e.randomized.silences $(ARGS)

endurance: $(STAMP)  ## minutes of overload of each kind, and no role changes (root, long); ARGS="--minutes 10 --only disk"
	@$(BIN)/python -m tests.e2e.randomized.endurance $(ARGS)

powercuts: $(STAMP)  ## real stores on disks that forget what was not synced (root, long); ARGS="--times 50"
	@$(BIN)/python -m tests.chaos.powercuts $(ARGS)

kills: $(STAMP)  ## kill -9 of real stores, nothing acknowledged is lost (long); ARGS="--times 1000"
	@$(BIN)/python -m tests.chaos.kills $(ARGS)

directories: $(STAMP)  ## random faults of the workers of replicated directories (root, long); ARGS="--minutes 10 --seed 1 --nodes 3"
	@$(BIN)/python -m tests.integration.directories.kernel.random $(ARGS)

databases: $(STAMP)  ## real databases on a shared disk, killed and moved with a client writing (root, long); TIMES=20 MINUTES=60 SEED=1
	@sh tools/debian.sh mariadb-server
	@HASYS_TIMES=$(or $(TIMES),20) HASYS_MINUTES=$(or $(MINUTES),2) HASYS_SEED=$(or $(SEED),1) $(BIN)/pytest -q -s tests/e2e/databases

shares: $(STAMP)  ## clients of NFS and Samba while the files go to another node (root)
	@sh tools/debian.sh samba smbclient nfs-ganesha nfs-ganesha-vfs rpcbind libnfs13
	@$(BIN)/pytest -q tests/e2e/shares

monitoring: $(STAMP)  ## the alerts for Prometheus, judged by its own tool (root)
	@sh tools/debian.sh prometheus
	@$(BIN)/pytest -q tests/e2e/monitoring

MODULES := hasys/modules/library/*/test.yaml

modules: $(STAMP)  ## modules with the real programs: installed by one command, then killed, moved, powered off (root, long); TIMES=5 ARGS="-k redis"
	@sh tools/debian.sh $$(sed -n 's/^packages: \[\(.*\)\]/\1/p' $(MODULES) | tr -d ,)
	@HASYS_TIMES=$(or $(TIMES),5) $(BIN)/pytest -q -s tests/e2e/modules $(ARGS)

GUESTS := qemu-system-x86 mmdebstrap flex bison bc xz-utils

modules-drbd: $(STAMP)  ## modules with their data on DRBD, in guests: killed, moved, powered off (root, QEMU, long); TIMES=5 ARGS="-k mariadb"
	@sh tools/debian.sh $(GUESTS) $$(sed -n 's/^packages: \[\(.*\)\]/\1/p' $(MODULES) | tr -d ,)
	@HASYS_TIMES=$(or $(TIMES),5) $(BIN)/pytest -q -s tests/e2e/vm/test_modules.py $(ARGS)

postgresql: $(STAMP)  ## copies of a PostgreSQL on real servers: every test, then random faults (root, long); ARGS="--minutes 10 --seed 1"
	@sh tools/debian.sh faketime
	@$(BIN)/pytest -q tests/integration/postgresql/kernel
	@$(MAKE) --no-print-directory postgresql-faults

postgresql-faults: $(STAMP)  ## only those random faults (root, long); ARGS="--minutes 10 --seed 1"
	@$(BIN)/python -m tests.integration.postgresql.kernel.random $(ARGS)

OWN_TARGET := $(addprefix tests/e2e/,ansible browser databases install modules monitoring sdk shares vm)
CLUSTERS := $(filter-out $(OWN_TARGET),$(patsubst %/__init__.py,%,$(sort $(wildcard tests/e2e/*/__init__.py))))
KERNELS := $(CLUSTERS) $(sort $(wildcard tests/integration/*/kernel))
LAB := $(BIN)/pytest -q --durations=25 -n 3 --dist loadfile --no-loadscope-reorder

lab: $(STAMP)  ## real kernels in namespaces (root)
	@$(LAB) -m "(smoke or not (deep or long)) and not exclusive" $(KERNELS)

overload: $(STAMP)  ## the tests that saturate this machine or need it idle; run nothing beside them (root)
	@$(BIN)/pytest -q -m exclusive $(KERNELS)

deep: $(STAMP)  ## more of what 'make lab' shows: restarts, upgrades, systemd, operators without a majority (root, long)
	@sh tools/debian.sh samba samba-ad-provision samba-dsdb-modules samba-vfs-modules smbclient
	@$(LAB) -m "deep and not long" $(KERNELS) tests/sim tests/conformance $(ARGS)
	@$(MAKE) --no-print-directory browser MARKS=deep

long: $(STAMP)  ## the tests marked long, one at a time: etcd, upgrades, two nodes, the matrix, large clusters (root, long)
	@sh tools/debian.sh faketime
	@$(BIN)/pytest -q --durations=25 -m long $(KERNELS) $(ARGS)

two-nodes: $(STAMP)  ## every row of docs/two-nodes.md on real nodes (root, long); ARGS="-x"
	@$(BIN)/pytest -q tests/e2e/two_nodes/test_two_nodes.py tests/e2e/two_nodes/test_two_nodes_arbiter.py tests/e2e/two_nodes/test_two_nodes_alone_allowed.py $(ARGS)

observers: $(STAMP)  ## three nodes that vote and eight that only run groups (root, long); ARGS="-x"
	@$(BIN)/pytest -q -s tests/e2e/membership/test_observers.py $(ARGS)

many-groups: $(STAMP)  ## 256 groups, and the node that has half of them is lost (root, long); ARGS="-x"
	@$(BIN)/pytest -q -s tests/e2e/failover/test_many_groups.py $(ARGS)

upgrade: $(STAMP)  ## an older version replaced node by node, with a database, a directory and the manager (root, long); HASYS_OLD=COMMIT ARGS="-x"
	@$(BIN)/pytest -q -s tests/e2e/upgrade/test_upgrade.py tests/e2e/upgrade/test_upgrade_data.py $(ARGS)

etcd: $(STAMP)  ## a cluster that keeps its state in etcd: engine, simulation, commands, chaos, faults and moves on real kernels (root, long)
	@$(BIN)/pytest -q tests/conformance/test_etcd.py tests/sim/test_grants_etcd.py tests/integration/cli/test_etcd.py \
		tests/e2e/etcd/test_etcd.py tests/e2e/etcd/test_etcd_separate_network.py tests/e2e/etcd/test_etcd_edge_cases.py tests/e2e/etcd/test_etcd_migration.py $(ARGS)
	@$(BIN)/python -m tests.chaos.linearize --etcd
	@$(MAKE) matrix-etcd

matrix-etcd: $(STAMP)  ## the failover tests on a cluster that keeps its state in etcd (root, long); ARGS="-x"
	@HASYS_LAB_STORE=etcd $(BIN)/pytest -q tests/e2e/failover/test_failover_loss.py tests/e2e/failover/test_failover_processes.py \
		tests/e2e/failover/test_public_network.py tests/e2e/matrix $(ARGS)

matrix: $(STAMP)  ## every test that docs/matrix.md names, fault by fault (root, long); ARGS="-x"
	@$(BIN)/python -m tests.e2e.matrix $(ARGS)

install-test: $(STAMP)  ## from bare Debian machines to a service, a database, and away again (root, long); ARGS="--suite trixie"
	@sh tools/debian.sh mmdebstrap dpkg-dev elfutils
	@$(BIN)/python -m tools.packages deb
	@$(BIN)/pytest -q -s tests/e2e/install $(ARGS)

vm-test: $(STAMP)  ## real boots, power cuts, watchdogs, DRBD and IPVS in QEMU guests (root, half an hour)
	@sh tools/debian.sh $(GUESTS) mariadb-server
	@$(BIN)/pytest -q -s tests/e2e/vm $(ARGS)

bench: $(STAMP)  ## failover beside keepalived and Pacemaker (root, long); ARGS="--runs 30"
	@sh tools/debian.sh pacemaker corosync pacemaker-cli-utils resource-agents
	@$(BIN)/python -m bench.failover $(ARGS)

bench-store: $(STAMP)  ## the store beside etcd and PySyncObj (root installs etcd; long); ARGS="--quick --only writes"
	@sh tools/debian.sh etcd-server etcd-client
	@$(BIN)/python -m bench.store $(ARGS)

bench-databases: $(STAMP)  ## a copied PostgreSQL beside Patroni (root, long); ARGS="--runs 10 --product hasys"
	@sh tools/debian.sh postgresql patroni etcd-server etcd-client python3-etcd vip-manager
	@$(BIN)/python -m bench.databases $(ARGS)

proto: $(STAMP)  ## generate hasys/v1 from proto/
	@VENV=$(VENV) sh tools/proto.sh hasys/v1

proto-check: $(STAMP)  ## is the generated code fresh?
	@VENV=$(VENV) sh tools/proto.sh --check

korean: $(STAMP)  ## hasys/locale/ko.mo from ko.po, the Korean texts of the command line
	@$(BIN)/pybabel -q compile -l ko -i hasys/locale/ko.po -o hasys/locale/ko.mo

pythons: $(STAMP)  ## the lock, the fast tests and the demo with each Python that is found (root, long); PYTHON="python3.12 /opt/py/bin/python3.14"
	@PYTHON="$(PYTHON)" $(BIN)/python tools/compat_matrix.py pythons

lowest newest: $(STAMP)
	@PYTHON="$(PYTHON)" $(BIN)/python tools/compat_matrix.py $@

lowest:  ## the same with the lowest versions that pyproject.toml allows (root, long)
newest:  ## the same with the newest (root, long)

pips: $(STAMP)  ## the lock is installed by each pip since 22.0, with no network (long)
	@$(BIN)/python tools/compat_matrix.py pips

lock:  ## pin every dependency, with hashes
	@sh tools/lock.sh

packages: $(STAMP)  ## what users install, into dist/: wheel, sdist, .deb, .rpm; ARGS="deb --machine aarch64"
	@sh tools/debian.sh rpm lintian elfutils
	@$(BIN)/python -m tools.packages $(ARGS)

sdk: $(NODE)  ## clients for Python, Node.js and Go into dist/, and their examples on a cluster (root)
	@sh tools/debian.sh golang-go golang-google-grpc-dev golang-google-protobuf-dev golang-gopkg-yaml.v3-dev
	@VENV=$(abspath $(VENV)) sh tools/sdk.sh
	@$(BIN)/pytest -q tests/e2e/sdk $(ARGS)

ansible: $(STAMP)  ## the collection for Ansible into dist/, and its playbooks on real machines (root, long)
	@VENV=$(abspath $(VENV)) sh tools/ansible.sh
	@$(BIN)/pytest -q tests/e2e/ansible $(ARGS)

# The page of the web manager, by this machine's Node.js, or by one in .venv.
web web-check sdk web/node_modules/.package-lock.json: export PATH := $(abspath $(BIN)):$(PATH)
PAGE := web/node_modules/.package-lock.json

$(NODE): $(STAMP) web/nodejs.py web/requirements.txt
	@$(BIN)/python web/nodejs.py $(VENV)
	@touch $@

$(PAGE): web/package-lock.json | $(NODE)
	@cd web && npm ci --silent
	@touch $@

CALLS := web/src/generated/hasys/v1/objects_pb.ts

$(CALLS): $(PAGE) web/buf.gen.yaml $(wildcard proto/hasys/manager/v1/*.proto proto/hasys/v1/*.proto)
	@cd web && npm run --silent generate

web: $(CALLS)  ## the page of the web manager, into hasys/manager/page
	@cd web && npm run --silent build -- --logLevel warn

web-check: $(CALLS)  ## its types, style and unit tests
	@cd web && npm run --silent check && npm run --silent test

BUILT := hasys/manager/page/index.html
$(BUILT): $(wildcard $(shell git ls-files web proto/hasys/manager 2>/dev/null))
	@$(MAKE) --no-print-directory web

browser: $(STAMP) $(BUILT)  ## the page in a real browser, on a real cluster (root)
	@sh tools/debian.sh chromium-headless-shell
	@$(BIN)/pytest -q --durations=5 -m "$(or $(MARKS),not deep)" tests/e2e/browser $(ARGS)

pictures: $(STAMP) web  ## take the pictures of the web manager's manual anew (root)
	@sh tools/debian.sh chromium-headless-shell
	@HASYS_PICTURES=1 $(BIN)/pytest -q tests/e2e/browser/test_manual.py

clean:  ## remove what was built
	@rm -rf $(VENV) out build dist *.egg-info web/node_modules hasys/manager/page .mypy_cache .ruff_cache .pytest_cache .hypothesis
