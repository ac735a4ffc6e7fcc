"""Follows docs/guides/replacing-redis.md. Its files and commands run as printed, except for the image's name."""

import shlex
import sys

import yaml

from tests.containers.engine import PASSWORD, REAL_REDIS, REDIS_IMAGE, ROOT, VERSION, build, run
from tests.integration.site import Section
from tests.support.waiting import wait_until

JOBS = 200


def blocks(title, page="guides/replacing-redis.md"):
    return [block.replace(f"raftkv:{VERSION}-redis", REDIS_IMAGE) for block in Section(f"{page}#{title}").blocks]


def use_image(project, image):
    file, start = blocks("Change the image")
    project.file.write_text(file.replace(REDIS_IMAGE, image))
    project.shell(start)
    assert ("raftkv" in ask(project, "info server")) == (image == REDIS_IMAGE)


def go_back(project, **options):
    project.file.write_text(project.file.read_text().replace(REDIS_IMAGE, REAL_REDIS))
    project.shell(blocks("Go back")[0], **options)


def ask(project, line, service="redis"):
    return project.compose(f"exec {service} redis-cli {line}")


def prepare_growth(project):
    """Return the guide's last step, which starts the members."""
    file, steps, _ = blocks("Grow to three members")
    project.file.write_text(file)
    create_secret, start = steps.splitlines()
    project.shell(create_secret)
    return start


def wait_for_three(project):
    def are_voters():
        status = project.shell(blocks("Grow to three members")[-1], check=False)
        return "healthy: 3 members" in status and status.count(" voter ") == 3

    wait_until("all members are healthy voters", are_voters, 120)


def test_change_the_image_go_back_and_try_again(project):
    use_image(project, REAL_REDIS)
    assert ask(project, "incr visits") == "1"
    use_image(project, REDIS_IMAGE)
    assert ask(project, "incr visits") == "2"

    go_back(project)
    assert ask(project, "incr visits") == "3"

    use_image(project, REDIS_IMAGE)
    assert ask(project, "incr visits") == "4"


def test_redis_refuses_to_start_until_raftkv_has_stopped_cleanly(project):
    use_image(project, REDIS_IMAGE)
    assert ask(project, "incr visits") == "1"
    project.compose("kill")
    go_back(project, check=False)
    assert "raftkv has newer data" in project.compose("logs", check=False)
    use_image(project, REDIS_IMAGE)
    go_back(project)
    assert ask(project, "incr visits") == "2"


def test_back_up_and_restore_after_a_stop_and_after_a_kill(project):
    back_up, restore = blocks("Back up and restore")
    use_image(project, REDIS_IMAGE)
    assert ask(project, "incr visits") == "1"
    project.shell(back_up)
    assert ask(project, "incr visits") == "2"
    project.shell(restore)
    assert ask(project, "incr visits") == "2"
    project.compose("kill")
    project.shell(restore)
    assert ask(project, "incr visits") == "2"


def test_a_backup_in_the_volume_does_not_block_the_start_after_a_kill(project):
    use_image(project, REDIS_IMAGE)
    ask(project, "incr visits")
    ask(project, "--rdb dump.rdb")
    assert "1 keys read" in project.compose("exec redis redis-check-rdb dump.rdb")
    ask(project, "incr visits")
    project.compose("kill")
    use_image(project, REDIS_IMAGE)
    assert ask(project, "get visits") == "2"


def test_celerys_pending_jobs_survive_the_change_the_growth_and_a_kill(project, engine):
    image = build("celery", ROOT, "tests/containers/celery_app/Dockerfile")
    application = f"--network {project.name}_default -e REDIS_URL=redis://:{PASSWORD}@redis:6379 {image}"
    use_image(project, REAL_REDIS)
    project.shell(f"docker run --rm {application} python -c 'import jobs; jobs.enqueue({JOBS})'")
    assert ask(project, "llen celery") == str(JOBS)

    use_image(project, REDIS_IMAGE)
    # The first member starts alone, so that the worker connects to it. These are the steps of 0.12.0's guide.
    prepare_growth(project)
    project.compose("up --wait redis")
    project.compose("exec redis raftkv member add 1 redis1:8001 --at :6379")
    engine.start(f"{application} celery --app jobs worker --concurrency 2")
    wait_until("the worker has reserved jobs", lambda: ask(project, "hlen unacked") != "0")
    project.compose("up --wait redis2 redis3")
    wait_for_three(project)
    ask(project, f"set allowed {JOBS // 2}")
    wait_until("half of the jobs have run", lambda: ask(project, "scard done") == str(JOBS // 2), 120)

    project.compose("kill redis")
    wait_until("the others have a leader", lambda: ask(project, f"set allowed {JOBS}", "redis2") == "OK")
    wait_until("all jobs have run", lambda: ask(project, "scard done", "redis2") == str(JOBS), 180)
    assert sorted(project.compose("ps --services --status running").split()) == ["redis2", "redis3"]


def test_the_first_member_rejoins_after_losing_its_volume(project):
    use_image(project, REDIS_IMAGE)
    assert ask(project, "incr visits") == "1"
    project.shell(prepare_growth(project))
    wait_for_three(project)
    project.lose_volume("redis", "data")
    assert ask(project, "incr visits", "redis2") == "2"
    project.compose("up --wait")
    wait_for_three(project)
    assert ask(project, "incr visits") == "3"

    project.compose("kill redis2")
    wait_until("its vote makes a quorum", lambda: ask(project, "get visits") == "3")
    assert ask(project, "incr visits") == "4"
    project.compose("exec redis raftkv export /tmp/back.rdb --at :6379")
    assert "1 keys read" in project.compose("exec redis redis-check-rdb /tmp/back.rdb")


def test_three_empty_volumes_need_init(project):
    project.shell(prepare_growth(project))
    assert ask(project, "raft.cluster init").startswith("OK")
    wait_for_three(project)


def test_the_container_of_the_kubernetes_workload(engine):
    pod = yaml.safe_load(blocks("In Kubernetes")[0])["spec"]["template"]["spec"]
    [container], context, volume = pod["containers"], pod["securityContext"], engine.volume()
    options = f"--user {context['runAsUser']} -v {volume}:{container['volumeMounts'][0]['mountPath']}"
    probe = shlex.join(container["startupProbe"]["exec"]["command"])
    for visits in ("1", "2"):
        engine.as_root(volume, f"chgrp -R {context['fsGroup']} .; chmod -R g+rwX .; chmod g+s .")
        image = container["image"].removeprefix("registry.example.com/")
        server = engine.start(f"{options} {image} {shlex.join(container['args'])}")
        wait_until("the probe passes", lambda server=server: server.exec(probe, check=False) == "PONG")
        assert server.exec("redis-cli incr visits") == visits
        server.stop()


def test_the_options_of_the_ci_service(engine):
    service = yaml.safe_load(blocks("In CI and Testcontainers")[0])["services"]["redis"]
    server = engine.start(f"{service['options']} {service['image'].removeprefix('registry.example.com/')}")
    wait_until("the health check passes", server.is_healthy)
    assert server.exec("redis-cli incr visits") == "1"


def test_testcontainers():
    program = blocks("In CI and Testcontainers")[1] + "    print(client.info('server')['raftkv_version'])"
    assert run(sys.executable, "-W", "error::DeprecationWarning:__main__", "-c", program) == VERSION


def test_the_first_step_of_the_readme(project):
    project.file.write_text(blocks("Replace a Redis container", "../README.md")[0])
    project.compose("up --detach")
    wait_until("the server is ready", lambda: "Ready to accept connections" in project.compose("logs"))
    assert ask(project, "incr visits") == "1"
