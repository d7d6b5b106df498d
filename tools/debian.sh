#!/bin/sh
# Usage: debian.sh [--if-root] PACKAGE...
# Installs any of the given Debian packages that are missing, and leaves their services stopped and disabled: the tests
# start their own, in namespaces. Installing requires root. With --if-root, another user only gets a note.
set -eu
status_without_root=1
if [ "${1:-}" = --if-root ]; then status_without_root=0; shift; fi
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
    echo "setup: these Debian packages are missing, and only root can install them:$missing" >&2
    exit $status_without_root
fi

root=${DPKG_ROOT:-}
policy=$root/usr/sbin/policy-rc.d
# Prints the links that enable units and init scripts. A link to /dev/null masks a unit instead.
enabling_links() {
    find "$root/etc/systemd" -type l ! -lname /dev/null 2>/dev/null || true
    find "$root"/etc/rc?.d -type l -name 'S*' 2>/dev/null || true
}
service_files() { ls "$root/lib/systemd/system" "$root/etc/systemd/system" "$root/etc/init.d" 2>/dev/null || true; }
contains() { printf '%s\n' "$1" | grep -qxF -- "$2"; }

# Debian enables every service that it installs. Services that existed before are the administrator's.
disable_new_services() {
    enabling_links | while read -r link; do
        ! contains "$links_before" "$link" || continue
        service=$(basename "$(readlink "$link")")
        ! contains "$services_before" "$service" || continue
        case $link in
            */rc?.d/S*) mv "$link" "${link%/*}/K01$service" ;;  # Without any link, an upgrade would enable it again.
            *) rm "$link" ;;
        esac
        # The administrator's own policy may have allowed the start.
        [ -n "$owns_policy" ] || [ ! -d "$root/run/systemd/system" ] || systemctl stop "$service" || true
    done
    [ ! -d "$root/run/systemd/system" ] || systemctl daemon-reload
}

# Steps of the release check run concurrently, and one must not remove the policy while another installs.
exec 9<"$root/usr/sbin"; flock 9
echo "setup: installing$missing"
apt-get update -qq
links_before=$(enabling_links) services_before=$(service_files) owns_policy=
trap '[ -z "$owns_policy" ] || rm -f "$policy"; disable_new_services' EXIT
trap 'exit 1' HUP INT TERM  # Otherwise a signal would skip the trap above.
if [ ! -e "$policy" ]; then
    owns_policy=yes
    printf '#!/bin/sh\nexit 101\n' >"$policy"; chmod +x "$policy"
fi
# shellcheck disable=SC2086
DEBIAN_FRONTEND=noninteractive apt-get -o DPkg::Lock::Timeout=600 install -y -qq --no-install-recommends $missing >/dev/null 9<&-
