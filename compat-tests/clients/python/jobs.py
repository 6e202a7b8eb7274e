"""What the programs for frameworks have in common. See ../README.md."""

import os
import sys
import time
from collections.abc import Callable

PAUSE_S = 0.6
POLL_S = 0.05
LIMIT_S = 10
BACKLOG_GROUPS = 4


def say(line: str) -> None:
    """Prints a line at once, so that lines of several processes do not mix."""
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def is_held() -> bool:
    """Whether jobs must not end yet, so that a backlog builds up."""
    return os.path.exists(os.environ["HOLD_FILE"])


def wait_while_held() -> None:
    while is_held():
        time.sleep(POLL_S)


def send_steadily(send: Callable[[int], Callable[[], bool] | None], together: int) -> None:
    """Sends numbered jobs until the program is killed, this many together. Repeats none that fails.

    `send` returns a function that says whether the job is done, if the sender can know that. There is a
    pause after each group.
    """
    waiting: dict[int, Callable[[], bool]] = {}
    numbers, was_held = range(0), False
    while True:
        held = is_held()
        groups = BACKLOG_GROUPS if held and not was_held else 1
        numbers = range(numbers.stop, numbers.stop + groups * together)
        was_held = held
        for number in numbers:
            say(f"sending {number}")
            try:
                if is_done := send(number):
                    waiting[number] = is_done
                say(f"sent {number}")
            except Exception as error:  # Any error that an application would get.
                say(f"failed {number}: {type(error).__name__}: {error}")
        wait_for(waiting, numbers.start)
        time.sleep(PAUSE_S)


def wait_for(waiting: dict[int, Callable[[], bool]], first: int) -> None:
    """Waits for the jobs from `first` on, but not for long: one may be lost. Also reports older ones."""
    deadline = time.monotonic() + LIMIT_S
    while max(waiting, default=-1) >= first and not is_held() and time.monotonic() < deadline:
        for number, is_done in list(waiting.items()):
            try:
                if is_done():
                    say(f"done {number}")
                    del waiting[number]
            except Exception as error:
                say(f"no result of {number}: {type(error).__name__}: {error}")
        time.sleep(POLL_S)
