"""A group of Django Channels: with `receive` this program is its members, with `send` it sends to them.

See ../README.md for the variables and the output.
"""

import asyncio
import os
import sys
from collections import defaultdict

from channels.layers import channel_layers, get_channel_layer
from django.conf import settings

from jobs import say, send_steadily, wait_while_held

GROUP = "members"
JOINED = "joined"
# Each has a layer, and so a key, of its own, like the processes of a web server.
MEMBERS = 2
TOGETHER = 4

config = {"hosts": [os.environ["REDIS_URL"]]}
settings.configure(
    CHANNEL_LAYERS={"default": {"BACKEND": "channels_redis.core.RedisChannelLayer", "CONFIG": config}}
)


async def be_members():
    """Ends at the first error, as a consumer does."""
    receivers = defaultdict(set)

    async def be_member():
        layer = channel_layers.make_backend("default")
        channel = await layer.new_channel()
        await layer.group_add(GROUP, channel)
        await layer.send(JOINED, {"type": "joined"})
        while True:
            number = (await layer.receive(channel))["number"]
            await asyncio.to_thread(wait_while_held)
            receivers[number].add(channel)
            if len(receivers[number]) == MEMBERS:
                say(f"done {number}")

    await asyncio.gather(*(be_member() for _ in range(MEMBERS)))


def send_to_members():
    run = asyncio.new_event_loop().run_until_complete
    layer = get_channel_layer()
    # A message reaches only those that are members when it is sent.
    for _ in range(MEMBERS):
        run(layer.receive(JOINED))

    def send(number):
        run(layer.group_send(GROUP, {"type": "work", "number": number}))

    send_steadily(send, TOGETHER)


if sys.argv[1:] == ["receive"]:
    asyncio.run(be_members())
else:
    send_to_members()
