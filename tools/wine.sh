#!/bin/sh
# Usage: tools/wine.sh WHEEL
# Builds a Wine prefix in /opt/hasys-tests/windows, in which pip has installed the wheel. It uses conda-forge's Python for
# Windows and the Windows wheels of the locked dependencies. This needs root and micromamba.
set -eu
cd "$(dirname "$0")/.."
root=/opt/hasys-tests/windows
python=${VENV:-.venv}/bin/python
version=3.14  # conda-forge has no 3.15 for Windows. tests/project/test_windows_imports.py keeps the code valid on it.
umask 022
sh tools/debian.sh wine wine64 binutils
if [ ! -f "$root/python/python$(echo $version | tr -d .).dll" ]; then
    rm -rf $root
    echo "setup: installing Python $version for Windows in $root/python"
    CONDA_OVERRIDE_WIN=10 micromamba create -q -y --platform win-64 -p $root/python -c conda-forge "python=$version" pip >/dev/null
fi
# Rust libraries, such as cryptography, import ProcessPrng, which Wine 8 lacks. This DLL forwards it to RtlGenRandom.
printf 'LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n' >$root/forwarder.def
ld -m i386pep --shared --entry 0 -o $root/bcryptprimitives.dll $root/forwarder.def
download_wheels() {
    echo "setup: downloading the Windows wheels to $root/wheels"
    mkdir -p $root/wheels
    # pip evaluates environment markers for the machine that it runs on, also with --platform.
    "$python" - $version >$root/requirements.txt <<'PYTHON'
import sys
from packaging.requirements import Requirement

windows = {"sys_platform": "win32", "os_name": "nt", "platform_system": "Windows", "platform_machine": "AMD64"}
windows |= {"python_version": sys.argv[1], "python_full_version": sys.argv[1] + ".0"}
for line in open("requirements.lock").read().replace("\\\n", " ").splitlines():
    text, _, hashes = line.partition("--hash")
    requirement = Requirement(text)
    if requirement.marker is None or requirement.marker.evaluate(windows):
        print(f"{requirement.name}{requirement.specifier} --hash{hashes}")
PYTHON
    "$python" -m pip download -qq --no-deps --platform win_amd64 --python-version $version -d $root/wheels -r $root/requirements.txt
    # PySyncObj is pure Python but has no wheel. Building it uses CopyFile2, which Wine 8 lacks.
    "$python" -m pip wheel -qq --no-deps --no-build-isolation -w $root/wheels $root/wheels/pysyncobj-*.tar.gz
    cp requirements.lock $root/requirements.lock
}
cmp -s requirements.lock $root/requirements.lock || download_wheels

# Python queries WMI for the Windows version, which aborts in Wine 8. Without wbemprox it uses another method.
cat >$root/env <<'SCRIPT'
#!/bin/sh
exec env WINEDEBUG=-all WINEDLLOVERRIDES=wbemprox,winedbg.exe,mscoree,mshtml=d "$@"
SCRIPT
chmod +x $root/env
export WINEPREFIX=$root/prefix
venv='C:\Program Files\hasys'
windows() {  # Python for Windows cannot start with a file as its output, and a pipe would hide the exit status.
    output=$($root/env wine "$@" 2>&1 </dev/null) || { echo "$output" >&2; exit 1; }
}
if [ ! -f "$WINEPREFIX/drive_c/Program Files/hasys/Scripts/pip.exe" ]; then
    echo "setup: creating the Wine prefix"
    windows $root/python/python.exe -m venv "$venv"
fi
cp $root/bcryptprimitives.dll $WINEPREFIX/drive_c/windows/system32/
echo "setup: installing $1 under Wine"
windows "$venv\Scripts\python.exe" -m pip uninstall -y hasys
windows "$venv\Scripts\python.exe" -m pip install --ignore-requires-python --no-index --no-compile --find-links "Z:$root/wheels" "${1}[manager,top]"
wineserver -w
