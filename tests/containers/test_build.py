"""What a build of deploy/Dockerfile puts into the images."""

import json
import shutil

import pytest

from tests.containers.engine import MEMBER_IMAGE, REDIS_IMAGE, ROOT, build, docker

both_images = pytest.mark.parametrize("image", [MEMBER_IMAGE, REDIS_IMAGE], ids=["default", "redis"])


def python(image, *arguments, **options):
    return docker("run", "--rm", "--entrypoint", "python", image, *arguments, **options)


def configuration(image):
    return json.loads(docker("image", "inspect", image))[0]["Config"]


@both_images
def test_the_compiled_code_and_the_extras_are_there(image):
    assert python(image, "-c", "import cryptography, obstore, pyrage, raftkv.compiled as c; print(c.STATUS)") == "yes"


@both_images
def test_a_start_compiles_no_module(image):
    output = python(image, "-v", "-c", "import raftkv.cli.main, raftkv.server.app", check=False)
    loaded = [line for line in output.splitlines() if line.startswith("# code object from")]
    assert any("raftkv/server" in line for line in loaded)
    assert [line for line in loaded if ".pyc" not in line] == []


def test_the_default_target_keeps_its_user_ports_and_entrypoint():
    found = configuration(MEMBER_IMAGE)
    assert (found["User"], found["Entrypoint"], found["Cmd"]) == ("999:999", ["raftkv"], ["serve"])
    assert (set(found["ExposedPorts"]), set(found["Volumes"])) == ({"7001/tcp", "8001/tcp"}, {"/data"})


def test_the_redis_target_declares_what_the_image_of_redis_does():
    found = configuration(REDIS_IMAGE)
    assert (set(found["ExposedPorts"]), set(found["Volumes"])) == ({"6379/tcp"}, {"/data"})
    assert '"Healthcheck"' not in docker("image", "inspect", REDIS_IMAGE)


def test_a_second_build_has_the_changed_code(tmp_path):
    for folder in ("raftkv", "deploy"):
        shutil.copytree(ROOT / folder, tmp_path / folder)
    for file in filter(lambda path: path.is_file(), ROOT.iterdir()):
        shutil.copy(file, tmp_path)
    (tmp_path / "raftkv" / "added.py").write_text("print('changed')\n")
    for target in (None, "redis"):
        image = build(f"changed-{target or 'default'}", tmp_path, target=target)
        assert python(image, "-m", "raftkv.added") == "changed"
