"""LangGraph's checkpoints and store, with their default settings. Takes REDIS_URL, checks itself, and prints `passed`."""

import operator
import os
from typing import Annotated, TypedDict

from langchain_core.runnables import RunnableConfig
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.redis import RedisStore

URL = os.environ["REDIS_URL"]


def expect(got: object, wanted: object) -> None:
    if got != wanted:
        raise AssertionError(f"got {got!r}, not {wanted!r}")


class Conversation(TypedDict):
    said: Annotated[list[str], operator.add]


def answer(state: Conversation) -> Conversation:
    return {"said": [f"answer {len(state['said'])}"]}


def langgraph_checkpoints() -> None:
    """Each turn has a new connection, and finds the earlier turns by a search."""
    thread: RunnableConfig = {"configurable": {"thread_id": "user-1@example.org"}}
    builder = StateGraph(Conversation).add_node(answer).add_edge(START, "answer")
    for turn in range(1, 4):
        with RedisSaver.from_conn_string(URL) as saver:
            saver.setup()
            graph = builder.compile(checkpointer=saver)
            expect(graph.invoke({"said": ["question"]}, thread)["said"][-1], f"answer {2 * turn - 1}")
            expect(len(list(graph.get_state_history(thread))), 3 * turn)
    with RedisSaver.from_conn_string(URL) as saver:
        saver.delete_thread("user-1@example.org")
        expect(saver.get_tuple(thread), None)


def langgraph_store() -> None:
    """It replaces an item by searching for it, so a search that misses a write leaves two."""
    with RedisStore.from_conn_string(URL) as store:
        store.setup()
        for version in range(20):
            store.put(("users", "ann"), "taste", {"version": version})
        expect([item.value for item in store.search(("users", "ann"))], [{"version": 19}])
        store.delete(("users", "ann"), "taste")
        expect(store.get(("users", "ann"), "taste"), None)


langgraph_checkpoints()
langgraph_store()
print("passed")
