#!/bin/sh
# Unpacks the pgBackRest of Debian 13 for the tests of PostgreSQL 16 to 18, which that of Debian 12 does not support.
# The program runs with the libraries of its own release, so the system's pgBackRest stays as it is. This needs root.
set -eu
base=/opt/hasys-tests/pgbackrest
root=$base/root
[ ! -x "$base/bin/pgbackrest" ] || exit 0
sh "$(dirname "$0")/debian.sh" mmdebstrap
echo "setup: installing pgBackRest in $base"
umask 022
rm -rf "$base"
mkdir -p "$base/bin"
mmdebstrap --quiet --variant=extract --include=pgbackrest trixie "$root" </dev/null
set -- "$root"/usr/lib/*-linux-gnu*/ld-linux*.so.*
# pgBackRest starts its workers by the name that it was called with, which must therefore be this script.
cat >"$base/pgbackrest.new" <<EOF
#!/bin/sh
exec $1 --library-path $(dirname "$1") --argv0 "\$0" $root/usr/bin/pgbackrest "\$@"
EOF
chmod +x "$base/pgbackrest.new"
mv "$base/pgbackrest.new" "$base/bin/pgbackrest"
