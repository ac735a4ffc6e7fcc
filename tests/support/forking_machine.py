"""A machine whose effect forks in a thread. `TRY name` runs one of these functions. `OUTCOME name` has its result."""

import multiprocessing
import os
import signal
import sys
import time

import trio

import raftkv

FORK = multiprocessing.get_context("fork")


def exit_code_of(function, *arguments):
    child = FORK.Process(target=function, args=arguments)
    child.start()
    child.join()
    return child.exitcode


def pool():
    with FORK.Pool(2) as workers:
        workers.apply_async(time.sleep, (20,))
        return workers.apply(abs, (-7,))


def terminated_at_once():
    child = os.fork()
    if not child:
        time.sleep(20)
        os._exit(0)
    os.kill(child, signal.SIGTERM)
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def interrupted():
    def child():
        try:
            signal.raise_signal(signal.SIGINT)
        except KeyboardInterrupt:
            sys.exit(7)

    return exit_code_of(child)


def reloaded():
    return exit_code_of(signal.raise_signal, signal.SIGHUP)


def has_wakeup_fd():
    return exit_code_of(lambda: sys.exit(signal.set_wakeup_fd(-1) != -1))


def grandchild_with_own_handler():
    def child():
        signal.signal(signal.SIGTERM, lambda *_: os._exit(7))
        sys.exit(exit_code_of(signal.raise_signal, signal.SIGTERM))

    return exit_code_of(child)


def blocked_in_parent():
    exit_code_of(int)
    return len(signal.pthread_sigmask(signal.SIG_BLOCK, ()))


class Forking(raftkv.Machine):
    outcomes: raftkv.Map[str, int]

    @raftkv.write(name="try")
    def request(self, name: str) -> None:
        self.fork(name)

    @raftkv.effect(durable=True)
    async def fork(self, name: str) -> raftkv.Then:
        return raftkv.then(self.ended, name, await trio.to_thread.run_sync(globals()[name], abandon_on_cancel=True))

    @raftkv.write
    def ended(self, name: str, outcome: int) -> None:
        self.outcomes[name] = outcome

    @raftkv.read
    def outcome(self, name: str) -> list[int]:
        return [self.outcomes[name]] if name in self.outcomes else []
