"""The example handlers pass `explore`. tests/integration/ has those that need a framework."""

import gzip
import io
from contextlib import redirect_stdout
from functools import partial
from pathlib import Path
from unittest import mock

from examples import agent, asyncio_queue, job_queue
from tests.testing.support import ExploreTestCase


class ExampleHandlerTest(ExploreTestCase):
    def assert_passes(self, handler, **options):
        with redirect_stdout(io.StringIO()):
            return super().assert_passes(handler, **options)

    def test_compress(self):
        self.assert_passes(
            partial(job_queue.compress, Path()),
            name="notes",
            output="{name}.gz",
            setup=lambda: Path("notes").write_text("text"),
            observe=lambda: gzip.decompress(Path("notes.gz").read_bytes()),  # not its timestamp
            check=lambda content: content == b"text",
        )

    def test_save_page(self):
        self.assert_passes(asyncio_queue.save_page, output="{name}.html")

    def test_answer_ticket(self):
        with mock.patch.object(agent, "os"):  # the example kills its own worker
            self.assert_passes(
                agent.answer_ticket,
                payload="Where is my order?",
                setup=agent.MAIL_LOG.touch,
                observe=agent.MAIL_LOG.read_text,  # the model call may be repeated
                check=lambda log: log.count("\n") <= 1,
            )
