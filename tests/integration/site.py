"""The machines of docs/operations/production.md on this one, for tests that follow the manual.

Commands and files come from the manual, and are only translated: 10.0.0.N becomes a loopback address, each machine gets
a directory as its root, and the user `raftkv` is the one that runs the tests. `Site` stands in for systemd.
"""

import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from fnmatch import fnmatch
from pathlib import Path

from tests.support import internal_errors
from tests.support.http_get import http_get
from tests.support.ports import free_ports
from tests.support.proxy import unprivileged_configuration
from tests.support.waiting import wait_until

ROOT = Path(__file__).parents[2]
OPERATOR, PROXY = 0, 10
PATIENCE_S = 120


class Section:
    """The text below one heading of the manual, such as "operations/production.md#Configure"."""

    def __init__(self, place):
        page, title = place.split("#")
        text = (ROOT / "docs" / page).read_text("utf-8")
        self.text = re.search(rf"^#+ {title}\n(.*?)(?=^##+ |\Z)", text, re.MULTILINE | re.DOTALL)[1]
        self.blocks = re.findall(r"^```\w*\n(.*?)^```", self.text, re.MULTILINE | re.DOTALL)

    def code(self, beginning):
        """The first inline code that begins so."""
        return re.search(rf"`({re.escape(beginning)}[^`]*)`", self.text)[1]

    def row(self, first_cell):
        """The first inline code in each further cell of a table's row."""
        cells = re.search(rf"^\| {re.escape(first_cell)} \|(.*)", self.text, re.MULTILINE)[1].split(" | ")
        return [code[1] for cell in cells if (code := re.search("`(.*?)`", cell))]


def production(title):
    return Section(f"operations/production.md#{title}")


class Site:
    """Without `has_proxy`, the proxy's address is that of machine 2."""

    def __init__(self, directory, *, has_proxy):
        [unique] = free_ports(1)
        self.network = f"127.{unique // 256}.{unique % 256}."
        self.directory = directory
        self.machines = [1, 2, 3]
        self.checkout = ROOT
        """The code with which members start."""

        self.replaced = {} if has_proxy else {"10.0.0.10:6379": "10.0.0.2:7001"}
        """Placeholders in the manual -> what they stand for at present."""

        self.variables = {"RAFTKV_BACKUP_LOG_EVERY": "1s", "RAFTKV_STORAGE_SEGMENT_BYTES": "4194304"}
        """Settings that fit the members to the test's machine and time."""

        self._services = {}
        """(machine, unit) -> its process."""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for process in self._services.values():
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    # ---- the machines

    def path(self, machine, name=""):
        """A file of a machine. A relative one is in the directory in which commands run."""
        root = self.directory / str(machine)
        for folder in ("etc/raftkv", "etc/haproxy", "etc/default", "etc/systemd/system"):
            (root / folder).mkdir(parents=True, exist_ok=True)
        return root / name.lstrip("/")

    def translated(self, text, machine=OPERATOR):
        for placeholder, value in self.replaced.items():
            text = re.sub(rf"(?<![\w-]){re.escape(placeholder)}", value, text)
        text = re.sub(r"(?<=-o |-g )raftkv|(?<=chown )raftkv", _own_id, text)
        text = text.replace("runuser -u raftkv -- ", "").replace("/opt/raftkv-NEW/bin/", "")
        text = re.sub("/etc/|/var/|/mnt/", lambda top: self._top_directory(top[0], machine), text)
        return text.replace("10.0.0.", self.network)

    def _top_directory(self, name, machine):
        return f"{self.directory if name == '/mnt/' else self.path(machine)}{name}"

    def attempt(self, commands, machine=OPERATOR):
        """Run shell commands, of which only the last may be `systemctl`. Returns the exit code and the output."""
        script, _, systemctl = self.translated(commands, machine).partition("systemctl ")
        prelude = [f'raftkv() {{ PYTHONPATH="{ROOT}" "{sys.executable}" -m raftkv "$@"; }}']
        prelude.append(self.translated(production("Create the cluster").blocks[0]))  # one shell may serve all steps
        done = subprocess.run(
            ["bash", "-euc", "\n".join([*prelude, script])],
            cwd=self.path(machine),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=PATIENCE_S,
            check=False,
        )
        if systemctl and done.returncode == 0:
            verb, *units = (word for word in shlex.split(systemctl) if not word.startswith("--"))
            self.systemctl(verb, machine, *units)
        return done.returncode, done.stdout

    def run(self, commands, machine=OPERATOR):
        code, output = self.attempt(commands, machine)
        assert code == 0, f"{commands}\n{output}"
        return output

    def repeat(self, commands, pattern=""):
        """Run until it succeeds, and its output has `pattern`. Returns the output."""
        outputs = []

        def succeeds():
            code, output = self.attempt(commands)
            outputs.append(output)
            return code == 0 and re.search(pattern, output)

        try:
            wait_until(f"`{commands}` says {pattern!r}", succeeds, PATIENCE_S)
        except AssertionError as error:
            error.add_note(outputs[-1])
            raise
        return outputs[-1]

    def edit(self, machine, name, pattern, replacement):
        path = self.path(machine, name)
        text, count = re.subn(pattern, replacement, path.read_text(), flags=re.MULTILINE)
        assert count, f"{path} has no {pattern}"
        path.write_text(text)

    # ---- systemd

    def systemctl(self, verb, machine, *patterns):
        """Without `patterns`, it concerns the machine's first service. As in systemd, they match only running units."""
        running = [unit for at, unit in self._services if at == machine]
        for pattern in patterns or [_first_unit(machine)]:
            for unit in [each for each in running if fnmatch(each, pattern)] if "*" in pattern else [pattern]:
                self._control(verb, machine, unit)

    def signal(self, machine, number):
        self._services[machine, _first_unit(machine)].send_signal(number)

    def _control(self, verb, machine, unit):
        if verb == "reload":
            self._services[machine, unit].send_signal(signal.SIGUSR2 if machine == PROXY else signal.SIGHUP)
        if verb in ("stop", "disable", "restart") and (machine, unit) in self._services:
            self._services[machine, unit].terminate()
            assert self._services[machine, unit].wait(PATIENCE_S) == 0
            del self._services[machine, unit]
        if verb in ("start", "enable", "restart"):
            self._start(machine, unit)

    def _start(self, machine, unit):
        if machine == PROXY:
            command, variables = ["haproxy", "-W", "-db", "-f", self.path(PROXY, "/etc/haproxy/haproxy.cfg")], {}
        else:
            command, variables = self._read_unit(machine, unit)
        log = self.path(machine, "log.txt")
        with log.open("ab") as output:
            internal_errors.watch(log)
            env = os.environ | variables | self.variables
            self._services[machine, unit] = subprocess.Popen(
                command, stdout=output, stderr=output, cwd=self.checkout, env=env, process_group=0
            )

    def _read_unit(self, machine, unit):
        """Return its command and its variables. Those of EnvironmentFile win over those of Environment."""
        name, at, instance = unit.partition("@")
        text = self.translated((ROOT / f"deploy/{name}{at}.service").read_text().replace("%i", instance), machine)
        lines = re.findall("(?m)^Environment=(.*)", text)
        for file in re.findall("(?m)^EnvironmentFile=-(.*)", text):
            with suppress(FileNotFoundError):
                lines += Path(file).read_text().splitlines()
        arguments = re.search("(?m)^ExecStart=.*? (.*)", text)[1].split()
        return [sys.executable, "-m", "raftkv", *arguments], dict(line.split("=", 1) for line in lines)

    def log(self, machine):
        return self.path(machine, "log.txt").read_text()

    # ---- the production page

    def create_ca(self):
        self.run(production("Create the certificates").blocks[0])

    def create_certificates(self, machines):
        """Also copies them to the machines."""
        hosts = " ".join(f"10.0.0.{each}" for each in machines)
        self.run(re.sub("(?<=for host in ).*(?=;)", hosts, production("Create the certificates").blocks[1]))
        for each in machines:
            shutil.copytree(self.path(OPERATOR, f"{self.network}{each}"), self.path(each), dirs_exist_ok=True)

    def start_new_member(self, machine):
        settings = production("Configure").blocks[0].replace('host = "10.0.0.1"', f'host = "10.0.0.{machine}"')
        self.path(machine, "raftkv.toml").write_text(self.translated(settings, machine))
        self.run(production("Start the members").blocks[0], machine)

    def start_proxy(self):
        lines = unprivileged_configuration()
        self.path(PROXY, "deploy").mkdir()
        self.path(PROXY, "deploy/haproxy.cfg").write_text(lines.replace("10.0.0.", self.network))
        self.run(production("Start the proxy").blocks[0], PROXY)

    def set_up(self):
        """Follow the page as far as the key `drill`."""
        self.create_ca()
        self.create_certificates(self.machines)
        export = production("Configure").code("install -d")
        self.run(re.sub("UID|GID", "raftkv", export).replace("EXPORT", "/mnt/backups"))
        for machine in self.machines:
            self.start_new_member(machine)
        _, init, _, create_user = production("Create the cluster").blocks
        self.repeat(init.replace("RAFT.CLUSTER INIT", "PING"))  # until the member has started
        self.run(init)
        self.wait_healthy()
        self.run(create_user)
        if "10.0.0.10:6379" not in self.replaced:
            self.start_proxy()
        self.repeat(production("Start the proxy").blocks[1], "OK")

    def wait_healthy(self):
        """Also waits until all members vote."""
        self.repeat(production("Create the cluster").blocks[2], f"healthy: {len(self.machines)} members")
        for machine in self.machines:
            self.wait_ready(machine)

    def wait_ready(self, machine):
        def is_ready():
            with suppress(OSError):
                http_get(f"http://{self.network}{machine}:9001/readyz", PATIENCE_S)
                return True
            return False

        wait_until(f"machine {machine} is ready", is_ready, PATIENCE_S)

    def lose_disks(self, machines):
        for machine in machines:
            self.systemctl("stop", machine)
            shutil.rmtree(self.path(machine, "/var/lib/raftkv"))


def _first_unit(machine):
    return "haproxy" if machine == PROXY else "raftkv"


def _own_id(name):
    return str(os.getgid() if name.string.endswith("-g ", 0, name.start()) else os.getuid())
