#!/bin/sh
# Installs any of the given Debian packages that are missing. Installing requires root.
set -eu
if ! command -v dpkg-query >/dev/null; then
    echo "setup: no Debian here; install what these packages of Debian contain, as far as it is missing: $*" >&2
    exit 0
fi
missing=
for p in "$@"; do
    dpkg-query -W -f='${Status}\n' "$p" 2>/dev/null | grep -q '^install ok installed' || missing="$missing $p"
done
[ -n "$missing" ] || exit 0
if [ "$(id -u)" -ne 0 ]; then
    echo "setup: not root; these Debian packages are missing, install them first:$missing" >&2
    exit 1
fi
echo "setup: installing$missing"
apt-get update -qq
# Prevent packages from starting their services on this machine. The tests start their own, in namespaces.
policy=/usr/sbin/policy-rc.d
if [ ! -e $policy ]; then
    printf '#!/bin/sh\nexit 101\n' >$policy; chmod +x $policy; trap 'rm -f '$policy EXIT
fi
# shellcheck disable=SC2086
DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=600 install -y -qq --no-install-recommends $missing >/dev/null
