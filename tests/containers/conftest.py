from contextlib import ExitStack, closing

import pytest

from tests.containers.engine import BUILD_TIMEOUT_S, REPOSITORY, ROOT, Engine, Project, run


@pytest.fixture(autouse=True, scope="session")
def images():
    run("make", "image", f"IMAGE={REPOSITORY}", "DOCKER=docker", cwd=ROOT, timeout=BUILD_TIMEOUT_S)


@pytest.fixture
def engine(tmp_path):
    """Depends on `tmp_path`, which must outlive the containers that use it."""
    with ExitStack() as cleanup:
        yield Engine(cleanup)


@pytest.fixture
def project(engine, tmp_path):
    """It is closed after the test's other containers, which may use its network."""
    return engine.cleanup.enter_context(closing(Project(tmp_path)))
