"""Builds the compiled modules when raftkv is installed or a wheel is made. hatchling calls this file.

Cython translates each file `raftkv/compiled/*.pyx` to C, and the C compiler makes a module of it. The modules use only
the part of Python that stays the same (the limited API). So one wheel serves Python 3.11 and all newer versions,
whichever of them has built it. `.ci/try-pythons` checks that.

If a module cannot be built, for example because there is no C compiler, raftkv is installed without it, and works.

If the variable BUILD_CACHE names a directory, modules are kept there, and built only once.

``python hatch_build.py DIRECTORY [OPTION...]`` only builds the modules that DIRECTORY lacks, with further options for
the C compiler.
"""

from __future__ import annotations

import hashlib
import os
import re
import runpy
import shlex
import subprocess
import sys
import sysconfig
import tempfile
from concurrent.futures import Future, ThreadPoolExecutor
from importlib import metadata
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface
from hatchling.metadata.plugin.interface import MetadataHookInterface
from packaging.tags import platform_tags

# An import of raftkv would need its dependencies, which the build environment lacks.
module_name = runpy.run_path(str(Path(__file__).parent / "raftkv/compiled/naming.py"))["module_name"]

LIMITED_API = "0x030B0000"
"""Python 3.11."""

HEADER = """
#define PY_SSIZE_T_CLEAN
#include <Python.h>
#undef Py_RETURN_NONE
#undef Py_RETURN_TRUE
#undef Py_RETURN_FALSE
#undef Py_RETURN_NOTIMPLEMENTED
#define Py_RETURN_NONE return Py_NewRef(Py_None)
#define Py_RETURN_TRUE return Py_NewRef(Py_True)
#define Py_RETURN_FALSE return Py_NewRef(Py_False)
#define Py_RETURN_NOTIMPLEMENTED return Py_NewRef(Py_NotImplemented)
"""
"""Comes before the C code of each module. The headers of Python 3.12 and early 3.13 return these objects without a new
reference, even in the limited API (CPython gh-134989). Python 3.11 counts their references, and aborts at zero."""


class Description(MetadataHookInterface):
    """The README for a package index, where relative links lead nowhere."""

    def update(self, metadata: dict[str, Any]) -> None:
        text = Path(self.root, "README.md").read_text("utf-8")
        if repository := metadata.get("urls", {}).get("Repository"):
            text = with_absolute_links(text, repository.rstrip("/").removesuffix(".git"), f"v{metadata['version']}")
        metadata["readme"] = {"content-type": "text/markdown", "text": text}


def with_absolute_links(text: str, repository: str, tag: str) -> str:
    def absolute(link: re.Match[str]) -> str:
        return f"{link[0]}{repository}/{'raw' if link[0].startswith('!') else 'blob'}/{tag}/"

    return re.sub(r"!?\[[^][]*\]\((?!\w+:|#)", absolute, text)


class CompiledModules(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the modules to the wheel. `version` is "editable" for `pip install -e`."""
        self._directory = tempfile.TemporaryDirectory()  # deleted together with this object
        directory = cache_directory() or Path(self._directory.name)
        modules = []
        for source, job in build_all(Path(self.root), directory).items():
            try:
                modules.append(job.result())
            except (OSError, subprocess.CalledProcessError) as error:
                self.app.display_warning(f"raftkv will be slower, because {source.name} could not be built: {error}")
        if not modules:
            return
        included = build_data["force_include_editable" if version == "editable" else "force_include"]
        included.update({str(module): module.name for module in modules})
        build_data["pure_python"] = False
        build_data["tag"] = f"cp311-abi3-{platform()}"


def cache_directory() -> Path | None:
    """A module's name depends on its source. The name of its directory depends on the tools and their options."""
    cache = os.environ.get("BUILD_CACHE")
    if not cache:
        return None
    script = Path(__file__).read_text("utf-8")
    inputs = [script, sys.version, platform(), metadata.version("cython"), os.environ.get("CC")]
    directory = Path(cache, hashlib.sha256(repr(inputs).encode()).hexdigest()[:16])
    directory.mkdir(parents=True, exist_ok=True)
    return directory


def platform() -> str:
    """Such as linux_x86_64. `sysconfig.get_platform` would name the kernel's processor even if Python has 32 bits."""
    return next(tag for tag in platform_tags() if not tag.startswith(("manylinux", "musllinux")))


def build_all(checkout: Path, directory: Path, *options: str) -> dict[Path, Future[Path]]:
    """Build the modules in `directory`, all at the same time. Returns for each source the finished call of `build`."""
    sources = sorted(checkout.glob("raftkv/compiled/*.pyx"))
    with ThreadPoolExecutor(len(sources)) as threads:
        return {source: threads.submit(build, source, directory, *options) for source in sources}


def build(source: Path, directory: Path, *options: str) -> Path:
    """Return the path of the module. `options` are for the C compiler. Raises OSError and CalledProcessError."""
    name = module_name(source.name, lambda path: (source.parent / path).read_bytes())
    module = directory / f"{name}.abi3.so"
    if module.exists():
        return module
    compiler = shlex.split(os.environ.get("CC", "cc"))
    if not any(word.startswith("-O") for word in compiler):
        compiler.append("-O3")
    # Without -ffp-contract=off, some compilers calculate with more digits than Python does.
    compiler += ["-ffp-contract=off", "-fPIC", "-shared", *options]
    if platform() == "linux_i686":  # the same for these processors, whose old instructions have 80 bits
        compiler += ["-msse2", "-mfpmath=sse"]
    if sys.platform == "darwin":  # Python's symbols come from the process that loads the module
        compiler += ["-undefined", "dynamic_lookup"]
    python = [f"-I{sysconfig.get_path('include')}", f"-DPy_LIMITED_API={LIMITED_API}", "-DCYTHON_LIMITED_API=1"]
    with tempfile.TemporaryDirectory(dir=directory) as scratch:  # an interrupted build must not leave half a module
        code, built = Path(scratch, f"{name}.c"), Path(scratch, module.name)
        subprocess.run([sys.executable, "-m", "cython", "--module-name", name, source, "-o", code], check=True)
        code.write_bytes(HEADER.encode() + code.read_bytes())
        subprocess.run([*compiler, *python, code, "-lm", "-o", built], check=True)
        return built.replace(module)


if __name__ == "__main__":
    for each in build_all(Path(__file__).parent, Path(sys.argv[1]), *sys.argv[2:]).values():
        print(each.result())
