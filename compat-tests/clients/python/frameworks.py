"""Frameworks that use redis-py. See ../README.md for the arguments.

Celery and RQ do not support clusters, so they connect to a single address, as behind a load balancer.
"""

import logging
import operator
import os
import sys
import time

# RQ reads it at its import. With a hash tag all its keys share a slot, as its transactions require.
os.environ["RQ_KEY_PREFIX"] = "{rq}"

from celery import Celery, group
from celery.contrib.testing.worker import start_worker
from redis import Redis
from rq import Queue, SimpleWorker
from rq.job import Retry
from rq.timeouts import TimerDeathPenalty

JOBS = 50
JOB_LIMIT_S = 30

PORT, PREFIX = int(sys.argv[3]), sys.argv[6]


def expect(got, wanted) -> None:
    if got != wanted:
        raise AssertionError(f"got {got!r}, not {wanted!r}")


def celery() -> None:
    """Tasks with and without a delay, a group, a chain, and a task that fails at the first attempt."""
    url = f"redis://127.0.0.1:{PORT}/0"
    app = Celery("sums", broker=url, backend=url)
    # All keys have one hash tag and share a slot, as BRPOP and MULTI require.
    tagged = {"global_keyprefix": f"{{{PREFIX}}}"}
    app.conf.update(broker_transport_options=tagged, result_backend_transport_options=tagged)
    app.conf.update(broker_connection_retry_on_startup=True, task_default_queue="sums")

    @app.task
    def add(a, b):
        # Celery sends a task before it has subscribed to the result, so the task must not end at once.
        time.sleep(0.01)
        return a + b

    @app.task(bind=True, max_retries=1)
    def stumble(self, a):
        if self.request.retries == 0:
            raise self.retry(countdown=0)
        return a

    with start_worker(app, pool="threads", concurrency=4, perform_ping_check=False, loglevel="ERROR"):
        sums = group(add.s(number, 1) for number in range(JOBS))()
        expect(sums.get(timeout=JOB_LIMIT_S), [number + 1 for number in range(JOBS)])
        expect((add.s(1, 2) | add.s(3)).delay().get(timeout=JOB_LIMIT_S), 6)
        expect(add.apply_async((1, 1), countdown=0.2).get(timeout=JOB_LIMIT_S), 2)
        expect(stumble.delay(7).get(timeout=JOB_LIMIT_S), 7)


class Worker(SimpleWorker):
    """Executes jobs in this process. Its timeouts also work outside the main thread."""

    death_penalty_class = TimerDeathPenalty


def rq() -> None:
    """Jobs, and one that fails and is retried."""
    db = Redis(port=PORT)
    queue = Queue(f"{PREFIX}-sums", connection=db)
    jobs = [queue.enqueue(operator.add, number, 1) for number in range(JOBS)]
    failing = queue.enqueue(operator.truediv, 1, 0, retry=Retry(max=1))
    Worker([queue], connection=db, log_job_description=False).work(burst=True, logging_level="CRITICAL")
    expect([job.return_value() for job in jobs], [number + 1 for number in range(JOBS)])
    expect(failing.get_status(refresh=True).value, "failed")


logging.disable(logging.ERROR)
for name, check in {"Celery": celery, "RQ": rq}.items():
    outcome = "ok"
    try:
        check()
    except Exception as error:
        outcome = f"{type(error).__name__}: {error}".replace("\n", " ")
    print(f"{name}: {outcome}", flush=True)
