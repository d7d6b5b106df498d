"""The next version of an application, and the commands with which an administrator installs it."""

from collections.abc import Sequence
from dataclasses import dataclass

RELEASE_DIR = "/srv/release"
"""The vendor's download area. Every server gets a copy."""


@dataclass(frozen=True)
class Release:
    build: str
    """Creates the next version in :data:`RELEASE_DIR`, which already has the script ``migrate``."""
    install: str
    """Installs it and migrates the data, as on a single server."""
    is_installed: str
    """Succeeds on a server that runs the next version."""
    is_packaged: bool = False
    """Whether ``install`` also suits the Standby. Otherwise, hasys must copy the program there."""
    uses_patch: bool = False
    """Whether ``hasys cluster patch`` runs ``install``."""


def debian_release(package: str, *, siblings: Sequence[str] = (), needs: str = "", uses_patch: bool = False) -> Release:
    """Return a package whose postinst ends with the migration, as with dbconfig-common.

    ``siblings`` depend on its exact version, and ``needs`` is a new dependency.
    """
    build = rf"""
for name in {" ".join((package, *siblings))}; do
  dpkg-deb -R /srv/mirror/${{name}}_*.deb $name
  sed -i -E 's/^Version: .*/&+1/; s/([ ,]{package} \(= [^)]*)/\1+1/' $name/DEBIAN/control
done
test -z '{needs}' || sed -i 's/^Depends: /&{needs}, /' {package}/DEBIAN/control
sed -i '/^exit 0/d' {package}/DEBIAN/postinst
{{ echo '[ "$1" = configure ] && [ -n "$2" ] || exit 0'; cat migrate; }} >>{package}/DEBIAN/postinst
for name in */; do
  dpkg-deb -Znone -b $name ${{name%/}}.deb; rm -r $name; file=${{name%/}}.deb
  dpkg-deb -f $file; printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' $file $(stat -c %s $file) "$(sha256sum $file)"
done | grep -v ^dpkg-deb: >Packages
"""
    install = (
        "apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -y -o Dpkg::Options::=--force-confold "
        "--with-new-pkgs upgrade"
    )
    return Release(build, install, f"dpkg-query -W {package} | grep '+1$'", is_packaged=True, uses_patch=uses_patch)
