"""``pytest tests/dashboard_page.py``: the dashboard in Chromium shows only what is true, survives a restart of its
member, and does not disturb its user. It needs Chromium, so only `make test-monitoring` runs it.
"""

import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

import pytest
import trio

from raftkv.datadir.backup import examine
from raftkv.redis.scripting.host import sha_of
from raftkv.web.loading import health_checks
from tests.integration.cluster import Cluster, Member, free_ports, wait_until
from tests.integration.groups import GroupedCluster
from tests.support.browser import Browser
from tests.support.certificates import CertificateAuthority
from tests.support.cluster import Log
from tests.support.problem_cases import INFO, everybody
from tests.support.programs import provide
from tests.support.scripted_cluster import SCRIPTED, Case, health_by_status, scripted_cluster

pytestmark = [pytest.mark.long, pytest.mark.processes]

HEALTHY = "healthy: 3 members, no problems"
HEALTH = "document.getElementById('health').textContent"
PROBLEMS = (
    "[...document.querySelectorAll('#problems li')].map((li) => [...li.children].map((each) => each.textContent))"
)
WRITES, READS = (f"(document.querySelector('#times path.{line}')?.getAttribute('d') ?? '')" for line in "ab")
PEAK = "Number(document.querySelectorAll('#throughput text')[2].textContent.replace(',', ''))"
"""The highest label of the chart's axis."""

ENDLESS = b"for i = 1, math.huge do local _ = 'job:' .. i end"

LOWEST_CONTRAST = """Math.min(...[...document.querySelectorAll('main *')].filter((each) => each.checkVisibility())
  .filter((each) => [...each.childNodes].some((child) => child instanceof Text && child.data.trim())).map((each) => {
    const styles = [];
    for (let outer = each; outer; outer = outer.parentElement) styles.push(getComputedStyle(outer));
    const numbers = (color) => color.match(/[\\d.]+/g).map(Number);
    const paper = styles.map((style) => numbers(style.backgroundColor)).find((color) => color.length === 3);
    const opacity = styles.reduce((all, style) => all * style.opacity, 1);
    const ink = numbers(each instanceof SVGElement ? styles[0].fill : styles[0].color)
      .map((part, place) => opacity * part + (1 - opacity) * paper[place]);
    const linear = (part) => (part <= 10 ? part / 3294.6 : ((part / 255 + 0.055) / 1.055) ** 2.4);
    const light = ([r, g, b]) => 0.2126 * linear(r) + 0.7152 * linear(g) + 0.0722 * linear(b) + 0.05;
    return Math.max(light(ink) / light(paper), light(paper) / light(ink));
  }))"""
"""The lowest contrast ratio of all text on the board. WCAG asks for 4.5."""

HOLD_BACKUP = """window.fetch = ((send) => async (path, options) => {
  const answer = await send(path, options);
  if (path !== '/api/backup') return answer;
  const body = await answer.text();
  await new Promise((resolve) => (window.release = resolve));
  return new Response(body, answer);
})(fetch)"""
"""Delays the answer to a backup, and so its download, until `release` is called."""

PROXY = """
defaults
    mode http
    timeout connect 5s
    timeout client 60s
    timeout server 60s
    retries 0
listen dashboard
    bind 127.0.0.1:{port} ssl crt {certificate}
    option forwardfor
    server member 127.0.0.1:{http_port}
"""


def text(selector: str) -> str:
    return f"(document.querySelector({selector!r})?.innerText ?? '')"


def tile(number: int) -> str:
    return text(f".tile:nth-child({number}) strong")


def cell(member: Member, label: str = "") -> str:
    """Without a label: the member's role."""
    return text(
        f"#members tbody tr:nth-child({member.id}) > " + (f"[data-label={label}]" if label else ":nth-child(2)")
    )


def url_of(member: Member) -> str:
    return f"http://127.0.0.1:{member.env['RAFTKV_HTTP_PORT']}/"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    made = Cluster(tmp_path, 3, partitions=True)
    for member, port in zip(made, free_ports(3), strict=True):
        member.env["RAFTKV_HTTP_PORT"] = str(port)
    with made:
        yield made


@pytest.fixture
def leader(cluster: Cluster) -> Member:
    return cluster.wait_leader()


@pytest.fixture
def follower(cluster: Cluster, leader: Member) -> Member:
    return next(member for member in cluster if member is not leader)


@pytest.fixture
def two_shards(tmp_path: Path) -> Iterator[Member]:
    """The first of two members, each of which is a shard."""
    made = GroupedCluster(tmp_path, (1, 1))
    made.members[1].env["RAFTKV_HTTP_PORT"] = str(*free_ports(1))
    with made:
        yield made.members[1]


@pytest.fixture
def tls_proxy(tmp_path: Path, browser: Browser, follower: Member) -> Iterator[str]:
    """The address of HAProxy in front of the follower's dashboard."""
    provide("haproxy")
    [port], file = free_ports(1), tmp_path / "haproxy.cfg"
    certificate = CertificateAuthority(tmp_path).issue("proxy")
    file.write_text(PROXY.format(port=port, certificate=certificate, http_port=follower.env["RAFTKV_HTTP_PORT"]))

    def listens() -> bool:
        with socket.socket() as sock:
            return not sock.connect_ex(("127.0.0.1", port))

    browser.call("Security.setIgnoreCertificateErrors", ignore=True)  # the browser does not know the test's CA
    with subprocess.Popen(["haproxy", "-db", "-f", file]) as process, ExitStack() as stack:
        stack.callback(process.kill)
        wait_until("the proxy listens", listens)
        yield f"https://127.0.0.1:{port}/"


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with Browser("about:blank") as made:
        yield made


@pytest.fixture(autouse=True)
def no_exceptions(browser: Browser, tmp_path: Path) -> Iterator[None]:
    browser.call("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(tmp_path))
    browser.resize(1280, 1000)
    browser.errors.clear()
    yield
    browser.open("about:blank")
    assert [error for error in browser.errors if "'source': 'network'" not in error] == []


def watch(browser: Browser, member: Member) -> None:
    browser.open(url_of(member))
    browser.wait(f"{HEALTH} === {HEALTHY!r}")


def requests(name: str) -> str:
    return f"performance.getEntriesByName(`${{location.origin}}/api/{name}`)"


def wait_for_refreshes(browser: Browser, count: int) -> None:
    answers = f"{requests('state')}.length"
    browser.wait(f"{answers} > {browser.run(answers) + count}")  # one more, because the last may not be shown yet


def send_until(browser: Browser, member: Member, command: str, condition: str) -> None:
    with member.client() as client:
        wait_until(condition, lambda: [client(*command.split()) for _ in range(20)] and browser.run(condition), 30)


def set_password(member: Member, password: str) -> None:
    with member.client() as client:
        client("CONFIG", "SET", "requirepass", password)


def log_in(browser: Browser, password: str, clicks: int = 1) -> None:
    browser.wait(f"{HEALTH} === 'please log in' && document.getElementById('board').hidden")
    browser.run(f"document.getElementById('password').value = {password!r}")
    browser.run("document.querySelector('#login button').click();" * clicks)


def confirm(browser: Browser, button: str) -> None:
    """Give a button the focus, press it, and agree."""
    browser.run(f"document.querySelector({button!r}).focus(), document.activeElement.click()")
    browser.wait("document.getElementById('question').open")
    browser.run("document.getElementById('yes').click()")


def wait_for_error(browser: Browser, title: str) -> str:
    """Return the text of the dialog with this title."""
    browser.wait(f"document.getElementById('question')?.open && {text('#title')} === {title!r}")
    return browser.run(text("#text"))


def assert_same_problems(browser: Browser, port: int, *kinds: str) -> None:
    """Wait until the page and `raftkv status` both name these problems, in the same words but for durations."""
    seen = {}

    def are_same() -> bool:
        health = health_by_status(port)
        problems = [[each["text"], each["next_step"].replace("`", "")] for each in health["problems"]]
        seen.update(status=[health["summary"], problems], page=browser.run(f"[{HEALTH}, {PROBLEMS}]"))
        by_status, by_page = (re.sub(r"for [\d.]+ m?s|[\d,]+ steps", "", str(each)) for each in seen.values())
        return by_status == by_page and {each["kind"] for each in health["problems"]} == {*kinds}

    try:
        wait_until(f"both name {kinds}", are_same, 30)
    except AssertionError as error:
        error.add_note(str(seen))
        raise


# ---- no figure is wrong or silently old


def test_the_page_of_a_dead_member_says_how_old_it_is(browser, cluster, follower) -> None:
    watch(browser, follower)
    browser.resize(390, 600)
    follower.kill()
    browser.wait(f"{HEALTH} === 'this member does not answer'")
    assert browser.run(f"[{cell(follower)}, {cell(follower, 'Lag')}]") == ["does not answer", "\N{EN DASH}"]
    assert not re.search("now|ago", browser.run("document.querySelector('.charts').textContent"))
    assert "Make leader" not in browser.run(text("#members"))
    notice = browser.run(text("#stale"))
    since, age_s = re.match(rf"Member {follower.id} .* since (\d\d:\d\d:\d\d)\. .* (\d+) s old", notice).groups()
    browser.wait(f"Number({text('#stale')}.match(/since {since}. .* (\\d+) s old/)[1]) > {age_s}")
    links = browser.run("[...document.querySelectorAll('#stale a')].map((link) => link.href)")
    assert links == [url_of(member) for member in cluster if member is not follower]
    browser.run("scrollTo(0, document.body.scrollHeight)")
    assert browser.run("scrollY > 600 && document.getElementById('stale').getBoundingClientRect().top >= 0")


def test_the_page_of_a_frozen_member_says_so_and_recovers(browser, follower) -> None:
    watch(browser, follower)
    follower.pause()
    browser.wait(f"{text('#stale')}.includes('hangs')")
    follower.resume()
    browser.wait(f"{HEALTH} === {HEALTHY!r} && document.getElementById('stale').hidden")
    assert browser.run(cell(follower)) == "follower"


def test_a_stale_page_names_no_leader_that_does_not_answer(browser, two_shards) -> None:
    browser.open(url_of(two_shards))
    browser.wait(f"{text('#members h3')}.includes('member 1 leads')")
    two_shards.kill()
    browser.wait(f"{cell(two_shards)} === 'does not answer'")
    assert "lead" not in browser.run(text("#members h3"))
    assert "member 2 leads" in browser.run(text("#members"))


def test_a_stale_page_is_readable(browser, follower) -> None:
    watch(browser, follower)
    follower.kill()
    browser.wait(text("#stale"))
    for scheme in ("dark", "light"):
        browser.choose_scheme(scheme)
        assert browser.run(LOWEST_CONTRAST) >= 4.5, scheme


def test_a_frozen_member_leaves_a_gap_in_the_latency_chart(browser, leader, follower) -> None:
    watch(browser, leader)
    send_until(browser, follower, "GET a", f"{READS}.includes('L')")
    follower.pause()
    for _ in range(5):
        wait_for_refreshes(browser, 0)  # each takes four seconds
    follower.resume()
    send_until(browser, follower, "GET a", f"{cell(follower)} === 'follower'")
    with follower.client() as client:
        intervals = len(client("RAFT.HISTORY"))
        wait_until("two more intervals", lambda: [client("GET", "a"), len(client("RAFT.HISTORY"))][1] > intervals + 1)
    wait_for_refreshes(browser, 1)
    gaps = re.findall(r"([\d.]+),[\d.]+h1(?=M([\d.]+))", browser.run(READS))
    width = browser.run("document.getElementById('times').clientWidth")
    assert max((float(end) - float(start) for start, end in gaps), default=0) > width / 12


def test_the_page_does_not_evict_a_slow_command(browser, leader) -> None:
    watch(browser, leader)
    with leader.client() as client:
        client("CONFIG", "SET", "slowlog-log-slower-than", 0, "slowlog-max-len", 8)
        client("EVAL", "return 'report'", 0)
        wait_for_refreshes(browser, 2)
        assert "EVAL return 'report' 0" in browser.run(text("#slow"))
        assert client("SLOWLOG", "GET", 1)[0][3][0] == b"EVAL"


def test_closed_tabs_are_no_clients(browser, leader) -> None:
    watch(browser, leader)
    clients = f"parseInt({text('.tile small')})"
    tabs = [browser.call("Target.createTarget", url=url_of(leader), background=True)["targetId"] for _ in range(4)]
    browser.wait(f"{clients} === 15")
    for tab in tabs:
        browser.call("Target.closeTarget", targetId=tab)
    browser.wait(f"{clients} === 3")


def test_a_lone_survivor_shows_no_peer_ports(browser, cluster, follower) -> None:
    for member in cluster:
        member.kill()
    follower.start()
    wait_until("the survivor answers", follower.status)
    browser.open(url_of(follower))
    addresses = browser.wait("[...document.querySelectorAll('#members code')].map((each) => each.textContent).join()")
    assert addresses.split(",") == [f"127.0.0.1:{each.port}" if each is follower else "127.0.0.1" for each in cluster]


def test_a_phone_shows_all_figures(browser, two_shards) -> None:
    browser.resize(360, 740, is_phone=True)
    browser.open(url_of(two_shards))
    browser.wait(text("#loads"))
    browser.run("document.getElementById('sample').click()")
    send_until(browser, two_shards, "SET customer:1234567:basket:items 1", text("#top-keys td"))
    assert re.search(r"(?s)Hot keys.*\d/s.*Big keys.*\d B", browser.run(text("#top-keys")))
    cut_off = "[...document.querySelectorAll('td')].filter((each) => each.getBoundingClientRect().right > 348)"
    assert browser.run(f"{cut_off}.map((each) => each.dataset.label)") == []


def test_only_writes_have_a_latency(browser, leader) -> None:
    watch(browser, leader)
    wait_for_refreshes(browser, 2)
    assert browser.run(f"[{tile(2)}, {WRITES}]") == ["\N{EN DASH}", ""]
    send_until(browser, leader, "SET a 1", f"{tile(2)}.endsWith('s') && {WRITES} !== ''")
    browser.wait(f"{tile(2)} === '\N{EN DASH}'")
    send_until(browser, leader, "SET a 1", f"{WRITES}.split('M').length > 2")


def test_a_long_script_is_named(browser, leader, follower) -> None:
    watch(browser, follower)
    with leader.client() as client:
        client("CONFIG", "SET", "script-steps-max", 10**9)
        client.send("EVAL_RO", ENDLESS, 0)
        browser.wait(f"{text('#problems')}.includes({sha_of(ENDLESS).decode()!r})")
        assert browser.run(cell(leader)) == "runs a script"
        assert_same_problems(browser, follower.port, "script_running")


def test_a_long_script_at_the_own_member_is_named(browser, leader) -> None:
    watch(browser, leader)
    wait_for_refreshes(browser, 5)  # until the member has closed the browser's spare connections
    with leader.client() as client:
        client("CONFIG", "SET", "script-steps-max", 10**9)
        client.send("EVAL_RO", ENDLESS, 0)
        browser.wait(f"{HEALTH}.includes({sha_of(ENDLESS).decode()!r})")


def test_the_load_before_a_restart_stays_in_the_chart(browser, leader, follower) -> None:
    watch(browser, leader)
    send_until(browser, follower, "GET a", f"{PEAK} >= 100 && parseInt({cell(follower, 'Uptime')}) > 14")
    follower.kill()
    browser.wait(f"{cell(follower)} === 'does not answer'")
    peak = browser.run(PEAK)
    follower.start()
    browser.wait(f"parseInt({cell(follower, 'Uptime')}) > 5")
    assert browser.run(f"[{PEAK}, document.getElementById('chart-gaps')?.hidden]") == [peak, True]
    browser.call("Page.reload")
    browser.wait(f"{text('#chart-gaps')}.startsWith('The charts lack member {follower.id} before')")


def test_reads_at_a_follower_have_a_line(browser, leader, follower) -> None:
    watch(browser, leader)
    send_until(browser, follower, "GET a", f"{READS}.includes('L')")


def test_an_idle_cluster_has_no_commands(browser, leader) -> None:
    watch(browser, leader)
    wait_for_refreshes(browser, 2)
    assert browser.run(f"[{tile(1)}, {PEAK}]") == ["0", 4]
    assert set(re.findall(r"\d+/s", browser.run(text("#members")))) == {"0/s"}


def test_a_dead_follower_has_no_lag(browser, cluster, leader, follower) -> None:
    watch(browser, leader)
    cluster.wait_equal()
    follower.kill()
    browser.wait(f"{cell(follower)} === 'does not answer'")
    assert browser.run(cell(follower, "Lag")) != "none"


@pytest.mark.parametrize(("keys", "shown"), [(99_998, "99,998"), (999_400, "999 k"), (999_600, "1.00 M")])
def test_large_numbers_are_rounded(browser, keys: int, shown: str) -> None:
    reports = everybody(info=INFO | {"shard_db0": f"keys={keys // 2}", "shard_has_keyspace": "1"})
    with scripted_cluster(Case("", reports)) as first:
        browser.open(f"http://127.0.0.1:{first.http_port}/")
        assert browser.wait(tile(3)) == shown


# ---- the page and raftkv status name the same problems


@pytest.mark.parametrize("name", SCRIPTED)
def test_each_kind_of_problem(browser, name: str) -> None:
    with scripted_cluster(SCRIPTED[name]) as first:
        browser.open(f"http://127.0.0.1:{first.http_port}/")
        browser.wait(text("#problems"))
        assert_same_problems(browser, first.port, SCRIPTED[name].kind)


def test_a_partition(browser, cluster, leader, follower) -> None:
    """The follower then restarts behind a partial one, so that it knows only one other client address."""
    [third] = [member for member in cluster if member not in (leader, follower)]
    watch(browser, follower)
    cluster.partitions.split([follower.id], [leader.id, third.id])
    browser.wait(text("#problems"))
    assert_same_problems(browser, follower.port, "link_broken")
    follower.kill()
    cluster.partitions.split([follower.id], [third.id])
    follower.start()
    browser.wait(f"{text('#problems')}.includes('1 broken link') && {cell(third)} === 'follower'")
    assert_same_problems(browser, follower.port, "link_broken")


def test_a_frozen_member(browser, leader, follower) -> None:
    watch(browser, leader)
    follower.pause()
    assert_same_problems(browser, leader.port, "member_down")
    assert "restart it" in browser.run(text("#problems"))
    events = browser.run(text("#events"))  # the wait for the frozen member must not make the others' events younger
    assert events.index(f"Member {leader.id} leads") < events.index(f"Member {leader.id} started")
    assert f"member {follower.id}" in browser.run(text("#chart-gaps"))


# ---- the page survives its member's restart


def test_a_member_that_starts_says_so(browser, follower) -> None:
    """A start is too short to be seen for certain, so this process gives the answers of a member that loads data."""
    watch(browser, follower)
    follower.kill()
    with socket.create_server(("127.0.0.1", int(follower.env["RAFTKV_HTTP_PORT"]))) as sock:
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(sock))
        with health_checks([listener], "this member is loading its data", Log()):
            browser.wait(f"{HEALTH} === 'this member is loading its data'")
    follower.start()
    browser.wait(f"{HEALTH} === {HEALTHY!r}")


def test_a_lost_login_is_repeated(browser, follower) -> None:
    watch(browser, follower)
    browser.call("Network.enable")
    with ExitStack() as stack:
        browser.call("Network.setBlockedURLs", urls=["*/api/login"])
        stack.callback(browser.call, "Network.setBlockedURLs", urls=[])
        follower.kill()
        follower.start()
        browser.wait(f"{requests('login')}.length > 1")
    browser.wait(f"{HEALTH} === {HEALTHY!r} && document.getElementById('login').hidden")


def test_a_password_is_asked_for(browser, leader) -> None:
    watch(browser, leader)
    set_password(leader, "secret")
    log_in(browser, "wrong")
    browser.wait(f"{text('#wrong')} === 'The user or the password is wrong.'")
    log_in(browser, "secret")
    browser.wait(f"{HEALTH} === {HEALTHY!r}")


def test_a_double_click_logs_in_once(browser, leader) -> None:
    set_password(leader, "secret")
    browser.open(url_of(leader))
    log_in(browser, "secret", clicks=2)
    wait_for_refreshes(browser, 3)
    starts_ms = browser.run(f"{requests('state')}.map((each) => each.startTime)")
    assert min(later - earlier for earlier, later in pairwise(starts_ms)) >= 2000
    browser.run("document.getElementById('logout').click()")
    browser.wait(f"{HEALTH} === 'please log in' && !sessionStorage.token")


def test_a_new_password_removes_the_data_from_the_page(browser, leader) -> None:
    watch(browser, leader)
    with leader.client() as client:
        client("CONFIG", "SET", "slowlog-log-slower-than", 0)
        client("SET", "card", "4111-1111")
    browser.wait(f"{text('#slow')}.includes('4111-1111')")
    set_password(leader, "secret")
    browser.wait(f"{HEALTH} === 'please log in'")
    assert not re.search(r"4111-1111|127\.0\.0\.1", browser.run("document.body.innerHTML"))


def test_the_login_form_goes_with_the_password(browser, leader) -> None:
    with leader.client() as client:
        client("CONFIG", "SET", "requirepass", "secret")
        browser.open(url_of(leader))
        browser.wait(f"{HEALTH} === 'please log in'")
        browser.run("document.getElementById('user').focus()")
        browser.wait(f"{requests('access')}.length > 2")
        assert browser.run("document.activeElement.id") == "user"
        client("AUTH", "secret")
        client("CONFIG", "SET", "requirepass", "")
    browser.wait(f"{HEALTH} === {HEALTHY!r} && document.getElementById('login').hidden")


# ---- an action that fails says so


@pytest.mark.parametrize(
    ("button", "title"), [("#backup", "No backup was taken"), ("#members button", "The transfer was not confirmed")]
)
def test_an_action_at_a_frozen_member_ends(browser, follower, button: str, title: str) -> None:
    watch(browser, follower)
    follower.pause()
    confirm(browser, button)
    assert "member hangs" in wait_for_error(browser, title)


def test_backups_behind_a_tls_proxy_with_a_password(browser, tmp_path, follower, tls_proxy) -> None:
    """The member dies between the second backup's snapshot and its download."""
    set_password(follower, "secret")
    browser.open(tls_proxy)
    log_in(browser, "secret")
    browser.wait(f"{HEALTH} === {HEALTHY!r}")
    confirm(browser, "#backup")
    [file] = wait_until("the browser has saved the backup", lambda: list(tmp_path.glob("*.backup")))
    assert file.name == f"raftkv-{examine(str(file), lambda _: None).meta.index}.backup"
    browser.wait("!document.getElementById('backup').ariaDisabled && !document.getElementById('question').open")

    browser.run(HOLD_BACKUP)
    confirm(browser, "#backup")
    browser.wait("'release' in window")
    follower.kill()
    browser.run("release()")
    assert "member does not answer" in wait_for_error(browser, "The download was not confirmed")
    assert (browser.run("location.href"), list(tmp_path.glob("*.backup"))) == (tls_proxy, [file])


def test_an_error_dialog_has_one_button_and_plain_text(browser, cluster, follower) -> None:
    watch(browser, follower)
    for member in {*cluster} - {follower}:
        member.kill()
    confirm(browser, "#backup")
    assert wait_for_error(browser, "No backup was taken").startswith("No quorum has confirmed")
    assert browser.run(text("#text code")) == "raftkv backup --partial"
    shown = "[...document.querySelectorAll('dialog button')].filter((each) => each.checkVisibility())"
    assert browser.run(f"{shown}.map((each) => each.textContent)") == ["OK"]


def test_actions_at_a_dead_member_say_what_to_do(browser, follower) -> None:
    watch(browser, follower)
    follower.kill()
    browser.run("['sample', 'backup', 'yes'].forEach((id) => document.getElementById(id).click())")
    browser.wait(f"{text('#top-keys')}.includes('failed') && !{text('#title')}.includes('?')")
    for place in ("#top-keys", "#text"):
        assert "member does not answer. Try again later, or at another member" in browser.run(text(place))


# ---- a refresh disturbs no user


def test_scrolling_focus_and_selection_stay(browser, leader) -> None:
    browser.resize(660, 390)
    watch(browser, leader)
    browser.run("document.querySelector('#members button').focus()")
    browser.run("document.querySelector('#members .scroll').scrollLeft = 50")
    browser.run("getSelection().selectAllChildren(document.querySelector('#members code'))")
    state = (
        "[document.querySelector('#members .scroll').scrollLeft, document.activeElement.tagName, `${getSelection()}`]"
    )
    before = browser.run(state)
    assert (before[:2], before[2].startswith("127.0.0.1:")) == ([50, "BUTTON"], True)
    wait_for_refreshes(browser, 1)
    assert browser.run(state) == before


def test_the_focus_stays_after_a_backup(browser, tmp_path, leader) -> None:
    watch(browser, leader)
    browser.run(HOLD_BACKUP)
    confirm(browser, "#backup")
    browser.wait("'release' in window")
    wait_for_refreshes(browser, 0)
    browser.run("release()")
    wait_until("the browser has saved the backup", lambda: list(tmp_path.glob("*.backup")))
    assert browser.run("document.activeElement.id") == "backup"


def test_the_focus_stays_with_the_new_leader(browser, leader, follower) -> None:
    watch(browser, leader)
    confirm(browser, "#members button")
    browser.wait(f"{cell(follower)} === 'leader'")
    assert browser.run("document.activeElement.sectionRowIndex") == follower.id - 1


def test_a_chart_goes_on_under_the_pointer(browser, leader) -> None:
    watch(browser, leader)
    line = "document.querySelector('#throughput path.a').getAttribute('d')"
    browser.wait(line)
    box = browser.run("document.getElementById('throughput').getBoundingClientRect().toJSON()")
    browser.call("Input.dispatchMouseEvent", type="mouseMoved", x=box["right"] - 20, y=box["top"] + 50)
    browser.wait("document.querySelector('#throughput .cursor') !== null")
    send_until(browser, leader, "GET a", f"{PEAK} >= 100")
    assert browser.run("document.querySelector('#throughput .cursor') !== null")


def test_a_question_right_after_a_cancelled_one_gets_its_own_answer(browser, leader, follower) -> None:
    watch(browser, leader)
    ask, cancel = "#members button", "dialog [value=no]"
    browser.run(f"{[ask, cancel, ask]}.forEach((each) => document.querySelector(each).click())")
    browser.wait("document.getElementById('question').open")
    wait_for_refreshes(browser, 0)
    browser.run("document.getElementById('yes').click()")
    browser.wait(f"{cell(follower)} === 'leader'")
