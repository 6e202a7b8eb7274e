"""Jobs for RQ: `rq worker` runs them, this program sends them. See ../README.md."""

import os
from collections.abc import Callable

from redis import Redis
from rq import Queue

from jobs import say, send_steadily, wait_while_held


def work(number: int) -> int:
    wait_while_held()
    say(f"done {number}")
    return number


if __name__ == "__main__":
    queue = Queue(connection=Redis.from_url(os.environ["REDIS_URL"]))

    def send(number: int) -> Callable[[], bool]:
        job = queue.enqueue("rq_jobs.work", number)
        return lambda: job.is_finished

    send_steadily(send, together=2)
