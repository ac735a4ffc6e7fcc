"""Builds the compiled modules when raftkv is installed or a wheel is made. hatchling calls this file.

Cython translates each file `raftkv/compiled/*.pyx` to C, and the C compiler makes a module of it. The modules use
the whole C API, so a wheel serves one version of Python.

If a module cannot be built, for example because there is no C compiler, raftkv is installed without it, and works.
A free-threaded Python gets no modules, because they rely on the GIL to guard their static variables.

If the variable BUILD_CACHE names a directory, modules are kept there, and built only once.

``python hatch_build.py DIRECTORY [OPTION...]`` only builds the modules that DIRECTORY lacks, with further options for
the C compiler.
"""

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
from packaging.tags import platform_tags, sys_tags

# An import of raftkv would need its dependencies, which the build environment lacks.
module_name = runpy.run_path(str(Path(__file__).parent / "raftkv/compiled/naming.py"))["module_name"]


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
        if sysconfig.get_config_var("Py_GIL_DISABLED"):
            self.app.display_warning("raftkv will be slower: its compiled code does not support free-threaded Python")
            return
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
        tag = next(sys_tags())
        build_data["tag"] = f"{tag.interpreter}-{tag.abi}-{platform()}"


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
    module = directory / (name + sysconfig.get_config_var("EXT_SUFFIX"))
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
    # Without NDEBUG, Python's macros assert what the callers have checked.
    python = [f"-I{sysconfig.get_path('include')}", "-DNDEBUG"]
    with tempfile.TemporaryDirectory(dir=directory) as scratch:  # an interrupted build must not leave half a module
        code, built = Path(scratch, f"{name}.c"), Path(scratch, module.name)
        subprocess.run([sys.executable, "-m", "cython", "--module-name", name, source, "-o", code], check=True)
        subprocess.run([*compiler, *python, code, "-lm", "-o", built], check=True)
        return built.replace(module)


if __name__ == "__main__":
    for each in build_all(Path(__file__).parent, Path(sys.argv[1]), *sys.argv[2:]).values():
        print(each.result())
