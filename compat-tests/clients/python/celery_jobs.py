"""A Celery application: `celery -A celery_jobs worker` runs its jobs, this program sends them.

See ../README.md for the variables and the output.
"""

import os
import time

from celery import Celery
from redis.connection import DefaultParser
from redis.exceptions import ConnectionError

from jobs import say, send_steadily, wait_while_held

JOB_S = 0.1
TOGETHER = 4

URL = os.environ["REDIS_URL"]

app = Celery("celery_jobs", broker=URL, backend=URL)


# docs: Celery
def use_forwarding_cluster(app: Celery, tag: str) -> None:
    """Prepares an application for a cluster that forwards. `tag` is a hash tag, such as `{celery}`."""
    tagged = {"global_keyprefix": tag}
    app.conf.update(broker_transport_options=tagged, result_backend_transport_options=tagged)
    # Celery repeats a command after a lost connection, but its worker exits at one of these replies.
    for error in ("CLUSTERDOWN", "UNKNOWN"):
        DefaultParser.EXCEPTION_CLASSES[error] = ConnectionError
# end


if tag := os.environ.get("KEY_TAG"):
    use_forwarding_cluster(app, tag)


@app.task
def work(number: int) -> int:
    wait_while_held()
    time.sleep(JOB_S)
    say(f"done {number}")
    return number


if __name__ == "__main__":
    send_steadily(lambda number: work.delay(number).ready, TOGETHER)
