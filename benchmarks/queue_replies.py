"""Measure what it costs to record a model's replies."""

import json
import random
from functools import partial
from typing import Final

from benchmarks.queue_databases import BACKENDS
from benchmarks.queue_rounds import (
    QueueSettings,
    alternate,
    print_result,
    ratios,
    require_package,
    skip_if_unavailable,
)
from benchmarks.queue_scaling import time_steps
from leasekit import Held
from leasekit.agents import http_client

REPLY_BYTES: Final = 20_000
VOCABULARY_SIZE: Final = 2000
URL: Final = "http://model.invalid/v1/chat/completions"  # a mock transport answers


def measure_replies(settings: QueueSettings) -> None:
    """Compare a recorded call with the same call in a plain effect."""
    require_package("httpx")
    import httpx  # optional

    content = json.dumps({"choices": [{"message": {"content": _write_text()}}]}).encode()
    transport = httpx.MockTransport(lambda request: httpx.Response(200, content=content))
    plain, recording = httpx.Client(transport=transport), http_client(transport=transport)

    def ask(client: httpx.Client, number: int) -> object:
        messages = [{"role": "user", "content": f"question {number}"}]
        return client.post(URL, json={"model": "fake", "messages": messages}).json()

    def ask_and_record(held: Held, number: int) -> object:
        return ask(recording, number)

    def ask_in_effect(held: Held, number: int) -> object:
        return held.effect(str(number), lambda key: ask(plain, number), repeat=True)

    count = settings.effect_counts[0]
    for backend, open_databases in BACKENDS.items():
        with skip_if_unavailable(f"replies on {backend}"), open_databases() as new_database:
            print(f"replies: {REPLY_BYTES // 1000} kB each, on {backend}")
            candidates = {
                "effect": partial(time_steps, new_database, ask_in_effect, count),
                "recorded": partial(time_steps, new_database, ask_and_record, count),
            }
            times = alternate(candidates, settings.rounds)
            print_result("time / that in an effect", ratios(times["recorded"], times["effect"]))


def _write_text() -> str:
    """Return words that compress about as well as prose."""
    generator = random.Random(0)
    words = [
        "".join(generator.choices("etaoinshrdlu", k=generator.randint(2, 9)))
        for _ in range(VOCABULARY_SIZE)
    ]
    weights = [1 / rank for rank in range(1, VOCABULARY_SIZE + 1)]
    return " ".join(generator.choices(words, weights, k=REPLY_BYTES))[:REPLY_BYTES]
