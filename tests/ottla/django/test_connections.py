"""No connection of a handler's thread is forgotten."""

import threading
from unittest import mock

from ottla.django import connections


def test_the_connection_of_an_ended_thread_is_closed_although_its_id_is_reused() -> None:
    first, second, handler = mock.Mock(), mock.Mock(), mock.Mock()
    handler.all.side_effect = [[first], [second]]
    with mock.patch.multiple(
        connections, connections=handler, reset_queries=mock.Mock(), close_old_connections=mock.Mock()
    ):
        for _ in range(2):
            thread = threading.Thread(target=connections.request()(lambda: None))
            thread.start()
            thread.join()
        assert (first.close.call_count, second.close.call_count) == (1, 0)
        connections.close_idle()
        assert (first.close.call_count, second.close.call_count) == (1, 1)
