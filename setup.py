"""The parts of the build that pyproject.toml cannot express: the version, and the optional C fast path."""

import re
import runpy
from glob import glob
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.bdist_wheel import bdist_wheel
from setuptools.command.build_ext import build_ext
from setuptools.command.build_py import build_py
from setuptools.command.sdist import sdist

versioning = runpy.run_path("tools/version.py")
VERSION = str(versioning["build_version"]())
SOURCE_CHECKSUM = runpy.run_path("hasys/directories/native/sources.py")["compute_checksum"]()


class Modules(build_py):
    """A build command that writes the version into the built package. An editable install runs the source as it is."""

    def run(self) -> None:
        super().run()
        if not self.editable_mode:
            # An earlier build leaves a file that is newer than the source, which setuptools would not replace.
            Path(self.build_lib, versioning["VERSION_FILE"]).write_bytes(Path(versioning["VERSION_FILE"]).read_bytes())
            versioning["write_version"](Path(self.build_lib), VERSION)


class Extensions(build_ext):
    """A build command that leaves the processor out of the extension's name, which would be wrong in a cross build."""

    def get_ext_filename(self, fullname: str) -> str:
        return re.sub(r"\.abi3-[^/.]+\.so$", ".abi3.so", super().get_ext_filename(fullname))


class Sdist(sdist):
    """An sdist command that writes the version into the archive, so that a wheel built from it gets the same one."""

    def make_release_tree(self, base_dir: str, files: list[str]) -> None:
        super().make_release_tree(base_dir, files)
        versioning["write_version"](Path(base_dir), VERSION)


class Wheel(bdist_wheel):
    """A wheel command that produces a platform-independent wheel if the extension was not compiled."""

    def get_tag(self) -> tuple[str, str, str]:
        built = any(Path(self.bdist_dir).rglob("_native*.so"))
        return super().get_tag() if built else ("py3", "none", "any")


setup(
    version=VERSION,
    ext_modules=[
        Extension(
            "hasys.directories.native._native",
            sorted(glob("hasys/directories/native/*.c")),
            depends=sorted(glob("hasys/directories/native/*.h")),
            define_macros=[("SOURCE_CHECKSUM", str(SOURCE_CHECKSUM))],
            extra_compile_args=["-pthread", "-g0"],
            extra_link_args=["-pthread"],
            py_limited_api=True,
            optional=True,
        )
    ],
    cmdclass={"bdist_wheel": Wheel, "build_ext": Extensions, "build_py": Modules, "sdist": Sdist},
    options={"bdist_wheel": {"py_limited_api": "cp315"}},
)
