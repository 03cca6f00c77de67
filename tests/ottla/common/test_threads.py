"""A pool goes on when Python has shut its own down."""

import threading

import pytest

from ottla.common import threads
from tests.support.timeouts import LIMIT_S


def test_daemon_threads_are_limited_end_when_idle_and_start_again(monkeypatch):
    monkeypatch.setattr(threads, "IDLE_S", 0.01)
    pool, meeting = threads.ThreadPool(2, "late"), threading.Barrier(2)
    assert not pool.submit(threading.current_thread).result().daemon
    monkeypatch.setattr("concurrent.futures.thread._shutdown", True)

    def meet():
        meeting.wait(LIMIT_S)
        return threading.current_thread()

    released = threading.Event()
    blocked = [pool.submit(released.wait, LIMIT_S) for _ in range(2)]
    cancelled, calls = pool.submit(pytest.fail), [pool.submit(meet) for _ in range(4)]
    assert cancelled.cancel()
    released.set()
    used = {call.result(LIMIT_S) for call in calls}
    assert [thread.daemon for thread in used] == [True, True]
    assert all(call.result(LIMIT_S) for call in blocked)
    for thread in used:
        thread.join(LIMIT_S)
        assert not thread.is_alive()
    assert isinstance(pool.submit(int, "x").exception(LIMIT_S), ValueError)
