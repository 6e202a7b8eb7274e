"""Jobs for arq: `arq arq_jobs.WorkerSettings` runs them, this program sends them. See ../README.md."""

import asyncio
import os

from arq import create_pool
from arq.connections import RedisSettings
from arq.jobs import JobStatus

from jobs import say, send_steadily, wait_while_held

JOB_S = 0.1
TOGETHER = 4


async def work(_context, number):
    await asyncio.to_thread(wait_while_held)
    await asyncio.sleep(JOB_S)
    say(f"done {number}")
    return number


class WorkerSettings:
    functions = [work]
    redis_settings = RedisSettings.from_dsn(os.environ["REDIS_URL"])


if __name__ == "__main__":
    run = asyncio.new_event_loop().run_until_complete
    queue = run(create_pool(WorkerSettings.redis_settings))

    def send(number):
        job = run(queue.enqueue_job("work", number))
        if job is None:
            # arq takes an aborted EXEC for a job that exists already, and drops it without an error.
            raise RuntimeError("dropped as a duplicate")
        return lambda: run(job.status()) == JobStatus.complete

    send_steadily(send, TOGETHER)
