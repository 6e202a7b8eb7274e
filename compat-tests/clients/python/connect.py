"""How to connect with redis-py. docs/develop/connect.md contains a copy of these functions."""

# docs: redis-py
import time
import uuid

from redis import Redis
from redis.backoff import NoBackoff
from redis.cluster import RedisCluster
from redis.retry import Retry
from redis.sentinel import Sentinel

# Options that prevent resending: `sync_to_cluster(host, port, **SENT_ONCE)`.
SENT_ONCE = {"retry": Retry(NoBackoff(), 0)}


def sync_to_cluster(host: str, port: int, **options) -> RedisCluster:
    return RedisCluster(host=host, port=port, **options)


def sync_to_one(host: str, port: int, **options) -> Redis:
    return Redis(host=host, port=port, **options)


def sync_through_sentinel(nodes: list[tuple[str, int]], **options) -> Redis:
    """Needs `redirect = "forward"`, with which every node answers as a Sentinel."""
    return Sentinel(nodes).master_for("mymaster", **options)


def once(client: Redis | RedisCluster, key: str, *command: str | int):
    """Runs a command once, also if redis-py resends it: `once(client, "visits", "INCR", "visits")`."""
    token = f"{time.time_ns() // 1_000_000}-{uuid.uuid4()}"
    return client.execute_command("ONCE", key, token, *command)


# docs: redis-py asyncio
import redis.asyncio
from redis.asyncio.retry import Retry as AsyncioRetry
from redis.backoff import NoBackoff

# Options that prevent resending: `asyncio_to_cluster(host, port, **ASYNCIO_SENT_ONCE)`.
ASYNCIO_SENT_ONCE = {"retry": AsyncioRetry(NoBackoff(), 0)}


def asyncio_to_cluster(host: str, port: int, **options) -> redis.asyncio.RedisCluster:
    return redis.asyncio.RedisCluster(host=host, port=port, **options)


def asyncio_to_one(host: str, port: int, **options) -> redis.asyncio.Redis:
    return redis.asyncio.Redis(host=host, port=port, **options)
