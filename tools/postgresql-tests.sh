#!/bin/sh
# Runs the PostgreSQL tests on each major version: postgresql-tests.sh "13 18" [PYTEST ARGUMENTS]. BIN has pytest.
versions=$1
shift
failed=
for version in $versions; do
	if [ ! -d "/usr/lib/postgresql/$version/bin" ] && [ ! -d "/opt/hasys-tests/postgresql/$version" ]; then
		failed="$failed $version(missing)"
		continue
	fi
	echo "PostgreSQL $version"
	HASYS_POSTGRESQL=$version "$BIN/pytest" -q tests/integration/postgresql/kernel \
		tests/e2e/two_nodes/test_two_nodes_postgresql.py "$@" || failed="$failed $version"
done
[ -z "$failed" ] || { echo "failed on PostgreSQL$failed"; exit 1; }
