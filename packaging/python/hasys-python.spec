# Packages a prebuilt tree. Nothing is compiled, stripped or inspected here.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: hasys-python
Version: @VERSION@
Release: 1
Summary: Private Python for hasys on older distributions
License: Python-2.0 AND Apache-2.0 AND MIT AND BSD-3-Clause AND 0BSD AND Zlib AND bzip2-1.0.6 AND blessing
AutoReqProv: no
Requires: libc.so.6(GLIBC_2.28)(64bit), libgcc_s.so.1()(64bit)
Requires(post): libc.so.6(GLIBC_2.28)(64bit)
Recommends: ca-certificates

%description
hasys uses this interpreter only if the distribution has no Python 3.11 or
later. It is not in the search path, and does not affect other programs.

%install
mkdir -p %{buildroot}
cp -a @TREE@/. %{buildroot}

%files
%defattr(-,root,root)
/usr/lib/hasys-python
/usr/share/doc/hasys-python

%post
@COMPILE_PYTHON@

%preun
# If hasys refuses its own removal, rpm still removes the other packages of the transaction.
if [ "$1" -eq 0 ] && [ -x /usr/lib/hasys/package ] && ! /usr/lib/hasys/package python --system; then
    echo 'hasys-python: not removed, because hasys is installed and has no other Python' >&2
    exit 1
fi

%postun
[ "$1" -gt 0 ] || rm -rf /usr/lib/hasys-python
