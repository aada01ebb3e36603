"""An event stream gets the same verdict however its bytes are split and its lines are ended.

The generated streams have one choice, and nothing after `[DONE]`.
"""

import json
import random
import unittest

from leasekit.agents.models.replies import EventStream
from tests.support.slow import slow

LINE_ENDS = b"\n", b"\r\n", b"\r"


def data_event(value):
    return [b"data: " + json.dumps(value, ensure_ascii=False).encode()]


def chat_event(reason=None):
    return data_event({"choices": [{"delta": {"content": "é"}, "finish_reason": reason}]})


def typed_event(kind, **fields):
    return [f"event: {kind}".encode(), *data_event({"type": kind, **fields})]


DONE = [b"data: [DONE]"]
IDLE = [[b": comment"], typed_event("ping")]
TOOL = {"id": "call", "name": "search", "type": "tool_use"}
# For each format: the events that a stream can have before its end, and the possible ends.
FORMATS = (
    (
        [chat_event(), data_event({"choices": []}), [b'data: {"choices":', b"data: [{}]}"]],
        [
            [DONE],
            [chat_event("stop")],
            [chat_event("stop"), DONE],
            [chat_event("abort"), DONE],
            [data_event({"error": {"message": "busy"}})],
        ],
    ),
    (
        [typed_event("message_start"), typed_event("content_block_start", content_block=TOOL)],
        [[typed_event("message_delta"), typed_event("message_stop")], [typed_event("error")]],
    ),
    (
        [typed_event("response.output_text.delta")],
        [[typed_event("response.completed", response={"output": [TOOL]})]],
    ),
    ([data_event({"token": "a"}), [b"data: plain text"]], [[DONE]]),
)


def judge(chunks, holds_unknown_format):
    """Feed the chunks as `Relay` does. Return the verdict, and the lines that were passed on."""
    stream, visible = EventStream(holds_unknown_format=holds_unknown_format), b""
    for chunk in *chunks, b"":
        if not stream.has_ended():
            visible += stream.feed(chunk, is_last=not chunk)
    verdict = (
        stream.is_complete,
        stream.is_aborted,
        stream.has_result,
        stream.has_unknown_format(),
        tuple(stream.failed_event.split()),
        tuple(stream.tool_names.items()),
    )
    return verdict, [line for line in visible.splitlines() if line]


class EventStreamTest(unittest.TestCase):
    def setUp(self):
        self.random = random.Random(152)

    def generate_lines(self):
        middles, ends = self.random.choice(FORMATS)
        events = self.random.choices(middles + IDLE, k=self.random.randrange(5))
        events += self.random.choice([*ends, []])  # or it is cut short
        return [line for event in events for line in (*event, b"")]

    def join(self, lines, line_ends):
        data = b""
        for line in lines:
            end = self.random.choice(line_ends)
            # CR and LF would form one line end.
            data += line + (b"\r\n" if data[-1:] + line + end == b"\r\n" else end)
        return data

    def split(self, data):
        max_length = self.random.choice([1, 5, 100, 10_000])
        while data:
            length = self.random.randint(1, max_length)
            yield data[:length]
            data = data[length:]

    @slow
    def test_line_ends_and_chunks_make_no_difference(self):
        verdicts = set()
        for _ in range(300):
            lines, holds = self.generate_lines(), self.random.random() < 0.5
            verdict, visible = judge([b"".join(line + b"\n" for line in lines)], holds)
            verdicts.add(verdict)
            for line_ends in *([each] for each in LINE_ENDS), LINE_ENDS, LINE_ENDS:
                data = self.join(lines, line_ends)
                chunks = list(self.split(data))
                own_verdict, own_visible = judge(chunks, holds)
                self.assertEqual(own_verdict, verdict, chunks)
                if not data.endswith(b"\n\r"):  # such a last event is passed on with the end
                    self.assertEqual(own_visible, visible, chunks)
        self.assertGreater(len(verdicts), 10)

    def test_error_after_a_done_that_ends_in_lf_cr_does_not_fail_the_reply(self):
        start, error = chat_event("stop")[0] + b"\n\n" + DONE[0], data_event({"error": "closed"})[0]
        for end in b"\n\r", b"\r\n\r":
            self.assertEqual(judge([start + end + error + b"\n\n"], False), judge([start], False))
