# `make help` lists the main targets. `make suites` lists those whose description begins with "suite:" or "tool:",
# and the suites of tools/checks/suites.py.
VENV   := .venv
BIN    := $(VENV)/bin
# The Debian packages for the Python environment, for the demo, and for most tests. Some suites install more.
APT_VENV := python3-venv gcc libc6-dev ca-certificates
APT_DEMO := mount util-linux nftables libnftables1 iproute2
APT    := $(APT_DEMO) git netbase curl \
	iputils-arping procps nginx-light keepalived e2fsprogs xfsprogs btrfs-progs systemd postgresql slapd haproxy bind9 \
	pgbackrest restic rclone openssh-server pgbouncer bird2 frr \
	bind9-dnsutils etcd-server etcd-client fence-agents resource-agents kmod redis-server spin rpm createrepo-c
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

TABLE_SUITES := $(shell sed -n 's/^    "\([a-z0-9-]*\)": Suite.$$/\1/p' tools/checks/suites.py)

.DEFAULT_GOAL := help
.PHONY: $(TABLE_SUITES) test-setup ci-setup quick static web-and-docs $(shell sed -n 's/^\([a-z0-9-]*\):.*\#\# .*/\1/p' $(MAKEFILE_LIST))

# Prints the targets whose description matches $(1), without the prefix of the description.
list = awk -F':.*\#\# ' '/^[a-z0-9-]+:.*\#\# / && $(1) {sub(/^(suite|tool): /, "", $$2); printf "  %-18s %s\n", $$1, $$2}' \
	$(MAKEFILE_LIST)

help:  ## list the main targets
	@echo 'Usage: make TARGET'
	@$(call list,$$2 !~ /^(suite|tool): / && $$1 != "help")

suites:  ## list the suites of `make e2e`, and the development tools
	@echo 'Suites: make e2e SUITE=NAME, or make NAME'
	@$(call list,$$2 ~ /^suite: /)
	@python3 -m tools.checks.suite
	@echo 'Tools: make NAME'
	@$(call list,$$2 ~ /^tool: /)

$(INSTALLED): requirements.lock pyproject.toml .python-version setup.py $(wildcard hasys/directories/native/*.[ch]) tools/setup.sh $(BIN)/python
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
	@$(BIN)/hasys demo --manager $(ARGS)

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

ALL_SUITES = $(TABLE_SUITES) $(shell sed -n 's/^\([a-z0-9-]*\):.*\#\# suite: .*/\1/p' $(MAKEFILE_LIST))

e2e:  ## run one suite, for example SUITE=lab (most need root); without SUITE, list the suites
	$(if $(filter-out $(ALL_SUITES),$(SUITE)),$(error unknown suite '$(SUITE)'; run 'make suites' for the list))
	@$(MAKE) --no-print-directory $(or $(SUITE),suites)

$(TABLE_SUITES): $(STAMP)
	@$(BIN)/python -m tools.checks.suite $@ MAKE="$(MAKE)" PACEMAKER="$(PACEMAKER)" PATRONI="$(PATRONI)" \
		POSTGRESQL_VERSIONS="$(POSTGRESQL_VERSIONS)"

sdk: $(NODE)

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
	@$(LAB) -m "deep and not (long or exclusive)" $(KERNELS) tests/sim tests/conformance tests/integration/node \
		tests/integration/postgresql tests/integration/backups tests/integration/protect $(ARGS)
	@$(MAKE) --no-print-directory browser MARKS=deep

long: test-setup  ## suite: the tests marked long, one at a time: etcd, upgrades, two nodes, the matrix, large clusters (root, long)
	@sh tools/debian.sh faketime $(PACEMAKER) $(PATRONI) dnf dnf-plugins-core rpm createrepo-c
	@$(BIN)/pytest -q --durations=25 -m long $(KERNELS) $(ARGS)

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

lock:  ## tool: pin every dependency, with hashes
	@sh tools/lock.sh

packages: $(STAMP)  ## build the wheel, sdist, .deb and .rpm in dist/; ARGS="deb --machine aarch64"
	@sh tools/debian.sh git rpm lintian elfutils
	@$(BIN)/python -m tools.packages $(ARGS)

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

# One file at a time: the nodes run at nice -10, so another file's busy cluster would starve the browser.
browser: test-setup $(BUILT) $(HELP)  ## suite: the web manager in a real browser, on a real cluster (root)
	@sh tools/debian.sh chromium-headless-shell
	@$(PYTEST) -m "$(or $(MARKS),not deep)" tests/e2e/browser $(ARGS)

pictures: test-setup web  ## tool: regenerate the screenshots of the web manager's manual (root)
	@sh tools/debian.sh chromium-headless-shell
	@HASYS_PICTURES=1 $(BIN)/pytest -q tests/e2e/browser/test_manual.py

screenshots: test-setup web  ## tool: check every page of the web manager and save its screenshots in out/screenshots (root)
	@sh tools/debian.sh chromium-headless-shell
	@HASYS_SCREENSHOTS=out/screenshots $(BIN)/pytest -q -m deep tests/e2e/browser/test_all_pages.py $(ARGS)

clean:  ## remove the environment and all build output
	@rm -rf $(VENV) out build dist *.egg-info web/node_modules hasys/manager/page hasys/manager/help .mypy_cache .ruff_cache .pytest_cache .hypothesis
