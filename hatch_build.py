"""Builds the compiled modules when raftkv is installed or a wheel is made. hatchling calls this file.

Cython translates each file `raftkv/compiled_*.pyx` to C, and the C compiler makes a module of it. The modules use only
the part of Python that stays the same (the limited API). So one wheel serves Python 3.11 and all newer versions.

If anything fails, for example because there is no C compiler, raftkv is installed without these modules, and works.

``python hatch_build.py DIRECTORY [OPTION...]`` only builds the modules that DIRECTORY lacks, with further options for
the C compiler.
"""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
import sysconfig
import tempfile
import zlib
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

LIMITED_API = "0x030B0000"
"""Python 3.11."""


class CompiledModules(BuildHookInterface[Any]):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the modules to the wheel. `version` is "editable" for `pip install -e`."""
        self._directory = tempfile.TemporaryDirectory()  # deleted together with this object
        try:
            modules = build_all(Path(self.root), Path(self._directory.name))
        except (OSError, subprocess.CalledProcessError) as error:
            self.app.display_warning(f"raftkv will be slower, because its C code could not be built: {error}")
            return
        included = build_data["force_include_editable" if version == "editable" else "force_include"]
        included.update({str(module): module.name for module in modules})
        build_data["pure_python"] = False
        build_data["tag"] = f"cp311-abi3-{sysconfig.get_platform().replace('-', '_').replace('.', '_')}"


def build_all(checkout: Path, directory: Path, *options: str) -> list[Path]:
    """Build the modules in `directory`, all at the same time, and return their paths. `options` are for the C compiler.
    Raises OSError and CalledProcessError."""
    sources = sorted(checkout.glob("raftkv/compiled_*.pyx"))
    with ThreadPoolExecutor(len(sources)) as threads:
        return list(threads.map(lambda source: build(source, directory, *options), sources))


def build(source: Path, directory: Path, *options: str) -> Path:
    name = f"_raftkv_{zlib.crc32(source.read_bytes()):08x}"  # `raftkv/compiled.py` looks for this name
    module = directory / f"{name}.abi3.so"
    if module.exists():
        return module
    compiler = shlex.split(os.environ.get("CC", "cc"))
    if not any(word.startswith("-O") for word in compiler):
        compiler.append("-O3")
    # Without -ffp-contract=off, some compilers calculate with more digits than Python does.
    compiler += ["-ffp-contract=off", "-fPIC", "-shared", *options]
    python = [f"-I{sysconfig.get_path('include')}", f"-DPy_LIMITED_API={LIMITED_API}", "-DCYTHON_LIMITED_API=1"]
    with tempfile.TemporaryDirectory(dir=directory) as scratch:  # an interrupted build must not leave half a module
        code, built = Path(scratch, f"{name}.c"), Path(scratch, module.name)
        subprocess.run([sys.executable, "-m", "cython", "--module-name", name, source, "-o", code], check=True)
        subprocess.run([*compiler, *python, code, "-lm", "-o", built], check=True)
        return built.replace(module)


if __name__ == "__main__":
    print(*build_all(Path(__file__).parent, Path(sys.argv[1]), *sys.argv[2:]), sep="\n")
