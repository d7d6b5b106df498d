# Packages a prebuilt tree. Nothing is compiled, stripped or inspected here.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: hasys
Version: @VERSION@
Release: 1
Summary: Keeps a service running when its server dies
License: Apache-2.0
AutoReqProv: no
Requires: libc.so.6(GLIBC_2.28)(64bit), libgcc_s.so.1()(64bit), libstdc++.so.6()(64bit)
Requires: libnftables.so.1()(64bit), libz.so.1()(64bit), util-linux
Recommends: ca-certificates, iproute, kmod, nftables, restic, systemd

%description
Two servers and a witness agree through Raft on what should run and where. A
reconciler makes it so, and clients keep using one virtual IP address.

The package contains its own Python and all Python libraries.

%install
mkdir -p %{buildroot}
cp -a @TREE@/. %{buildroot}

%files
%defattr(-,root,root)
/usr/bin/hasys
/usr/bin/hasys-witness
/usr/lib/hasys
/usr/lib/systemd/system/hasys-prune.*
/usr/lib/systemd/system/timers.target.wants/hasys-prune.timer
/usr/share/doc/hasys
/usr/share/selinux/packages/hasys.cil
/usr/share/man/man1/hasys*
/usr/share/bash-completion/completions/hasys
/usr/share/zsh/site-functions/_hasys
/usr/share/fish/vendor_completions.d/hasys.fish
%dir /etc/hasys
%dir /var/lib/hasys

%pre
set -e
if [ "$1" -gt 1 ]; then
@MAY_INSTALL@
fi

%posttrans
/usr/lib/hasys/selinux-module install
/usr/lib/hasys/package installed

%preun
if [ "$1" -eq 0 ]; then
(
@MAY_REMOVE@
) || exit
/usr/lib/hasys/selinux-module remove || :
fi

%postun
[ "$1" -gt 0 ] || rm -rf /usr/lib/hasys
