"""Build the optional C fast path if a compiler is available. pyproject.toml cannot express this."""

from glob import glob
from pathlib import Path

from setuptools import Extension, setup
from setuptools.command.bdist_wheel import bdist_wheel


class Wheel(bdist_wheel):
    """A wheel command that produces a platform-independent wheel if the extension was not compiled."""

    def get_tag(self) -> tuple[str, str, str]:
        built = any(Path(self.bdist_dir).rglob("_native*.so"))
        return super().get_tag() if built else ("py3", "none", "any")


setup(
    ext_modules=[
        Extension(
            "hasys.directories.native._native",
            sorted(glob("hasys/directories/native/*.c")),
            depends=["hasys/directories/native/fastpath.h"],
            extra_compile_args=["-pthread", "-g0"],
            extra_link_args=["-pthread"],
            py_limited_api=True,
            optional=True,
        )
    ],
    cmdclass={"bdist_wheel": Wheel},
    options={"bdist_wheel": {"py_limited_api": "cp311"}},
)
