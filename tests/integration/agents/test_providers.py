"""The guide's lines for other providers' SDKs, which need the dependency group `providers`."""

import json
import multiprocessing
import os
import re
import threading
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

import httpx
import ollama
from google import genai
from groq import Groq

from leasekit import add, history, result, work
from leasekit.agents import async_http_client, http_client, tool
from leasekit.testing import Violation, check_replay
from tests.integration.agents.protocols import format_event, new_id, render
from tests.integration.support.backend import PostgresMixin
from tests.project.documentation import run_block
from tests.support.core import PROJECT_ROOT
from tests.support.holds import HoldTestCase
from tests.support.supervisor import Supervisor, WorkerProcess

GUIDE = "docs/guides/agents.md"
MESSAGES = [{"role": "user", "content": "Settle order 7."}]
TIMEOUT_SECONDS = 90


def run_table_row(sdk, **names):
    text = (PROJECT_ROOT / GUIDE).read_text(encoding="utf-8")
    code = re.search(rf"^\| {sdk} \| `(.*?)`", text, re.MULTILINE)[1]
    return eval(code, {"http_client": http_client, "httpx": httpx, **names})


class Provider(BaseHTTPRequestHandler):
    """A model that never answers alike. Given a tool, it calls it once, without an ID."""

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.server.requests.append(request)
        call = request.get("tools") and "paid" not in json.dumps(request) and {"remedy": new_id()}
        if "enerateContent" in self.path:
            kind, chunks = self.as_gemini(call)
        elif self.path == "/api/chat":
            kind, chunks = self.as_ollama()
        else:
            kind, chunks = render(self.path, request, new_id())
        with suppress(ConnectionError):
            self.send_response(200)
            self.send_header("Content-Type", kind)
            self.end_headers()
            self.wfile.writelines(chunks)

    def as_gemini(self, call):
        part = {"functionCall": {"name": "pay", "args": call}} if call else {"text": new_id()}
        content = {"role": "model", "parts": [part]}
        reply = {"candidates": [{"content": content, "finishReason": "STOP"}]}
        if "alt=sse" in self.path:
            return "text/event-stream", [format_event(reply)]
        return "application/json", [json.dumps(reply).encode()]

    def as_ollama(self):
        message = {"role": "assistant", "content": new_id()}
        reply = {"model": "fake", "message": message, "done": True, "done_reason": "stop"}
        return "application/x-ndjson", [json.dumps(reply).encode(), b"\n"]

    def log_message(self, *arguments):
        pass


class ProviderTestCase(HoldTestCase):
    def setUp(self):
        super().setUp()
        server = ThreadingHTTPServer(("127.0.0.1", 0), Provider)
        self.requests = server.requests = []
        threading.Thread(target=server.serve_forever, args=[0.02], daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.address = f"http://127.0.0.1:{server.server_port}"
        addresses = "GOOGLE_GEMINI_BASE_URL", "GROQ_BASE_URL", "OLLAMA_HOST", "ANTHROPIC_API_BASE"
        environment = mock.patch.dict(
            os.environ,
            **dict.fromkeys(addresses, self.address),
            **dict.fromkeys(["GOOGLE_API_KEY", "GROQ_API_KEY", "ANTHROPIC_API_KEY"], "unused"),
            LITELLM_LOCAL_MODEL_COST_MAP="True",  # or it downloads these
            LITELLM_LOCAL_ANTHROPIC_BETA_HEADERS="True",
            HF_HUB_OFFLINE="1",
            no_proxy="127.0.0.1",
        )
        environment.start()
        self.addCleanup(environment.stop)


class GuideTest(ProviderTestCase):
    def assert_replays(self, ask, request_count=1):
        self.requests.clear()
        answers = []
        with self.assertNoLogs("leasekit", "WARNING"):
            check_replay(lambda held: answers.append(ask()))
        self.assertIn("id_", str(answers[0]))
        self.assertEqual((answers[1], len(self.requests)), (answers[0], request_count))

    def test_google_genai(self):
        client, question = run_table_row("google-genai", genai=genai), {"contents": "question"}
        self.assert_replays(lambda: client.models.generate_content(model="m", **question).text)
        stream = client.models.generate_content_stream
        self.assert_replays(lambda: [each.text for each in stream(model="m", **question)])

    def test_asynchronous_google_genai(self):
        async def handler(held):
            async with async_http_client(record=[":streamGenerateContent"]) as recording:
                client = genai.Client(http_options={"httpx_async_client": recording})
                stream = await client.aio.models.generate_content_stream(model="m", contents="a")
                answers.extend([each.text async for each in stream])

        answers = []
        check_replay(handler)
        self.assertEqual((answers[1], len(self.requests)), (answers[0], 1))

    def test_groq(self):
        create = run_table_row("Groq", Groq=Groq).chat.completions.create
        self.assert_replays(lambda: create(model="m", messages=MESSAGES).id)

    def test_ollama(self):
        client = run_table_row("Ollama", ollama=ollama)
        self.assert_replays(lambda: client.chat("m", MESSAGES))
        self.assert_replays(lambda: list(client.chat("m", MESSAGES, stream=True)))

    def test_litellm(self):
        import litellm  # it reads the environment
        from litellm.llms.custom_httpx.http_handler import HTTPHandler
        from openai import OpenAI

        names = {"litellm": litellm, "HTTPHandler": HTTPHandler, "messages": MESSAGES}
        self.assert_replays(lambda: run_table_row("LiteLLM", model="anthropic/m", **names).choices)
        options = {"base_url": self.address, "api_key": "unused"}
        options["client"] = OpenAI(http_client=http_client(), **options)
        self.assert_replays(lambda: litellm.completion("openai/m", MESSAGES, **options).choices)

    def test_sdk_without_a_recording_client(self):
        names = run_block(
            GUIDE, "Record a call without the client", tool=tool, client=ollama.Client(), model="m"
        )
        self.assert_replays(lambda: names["ask"](MESSAGES))

    def test_ids_that_langchain_generates_are_removed(self):
        """The request has them once a conversation moves from Gemini to another provider."""
        from langchain_google_genai import ChatGoogleGenerativeAI  # too slow for each worker
        from langchain_openai import ChatOpenAI

        def pay(remedy: str) -> str:
            """Compensate the customer."""
            return "paid"

        def ask(normalize):
            client = http_client(library=httpx, record=[":generateContent"], normalize=normalize)
            options = {"transport": httpx.MockTransport(client.send)}
            model = ChatGoogleGenerativeAI(model="m", base_url=self.address, client_args=options)
            call = model.bind_tools([pay]).invoke(MESSAGES)
            output = {"role": "tool", "content": "paid", "tool_call_id": call.tool_calls[0]["id"]}
            other = ChatOpenAI(base_url=self.address, api_key="unused", http_client=client)
            return other.invoke([*MESSAGES, call, output]).text

        self.assertRaisesRegex(Violation, "tool_call_id", check_replay, lambda held: ask(None))
        names = run_block(GUIDE, "Say what may differ", async_http_client=async_http_client)
        self.assert_replays(lambda: ask(names["without_ids"]), request_count=2)


def run_gemini_worker(payments, has_paid):
    @tool(once_per=["remedy"])
    def pay_once(remedy):
        with open(payments, "a") as file:
            print(remedy, file=file)

    def handler(held):
        def pay(remedy: str) -> str:
            """Compensate the customer."""
            pay_once(remedy)
            if held.epoch == 1:
                has_paid.release()
                threading.Event().wait()
            return f"paid {remedy}"

        client = run_table_row("google-genai", genai=genai)
        chat = client.chats.create(model="m", config={"tools": [pay]})
        return chat.send_message("Settle order 7.").text

    work(handler, ttl=2)


class KilledAgentTest(ProviderTestCase):
    def test_gemini_agent_resumes_without_a_second_request_or_payment(self):
        processes = multiprocessing.get_context("spawn")
        arguments = payments, has_paid = self.folder / "payments", processes.Semaphore(0)
        supervisor = Supervisor(
            lambda: WorkerProcess(processes.Process(target=run_gemini_worker, args=arguments))
        )
        self.addCleanup(supervisor.close)
        add("job")
        first = supervisor.start()
        self.assertTrue(has_paid.acquire(timeout=TIMEOUT_SECONDS), history("job"))
        first.kill()
        second = supervisor.start()
        second.exits_within(TIMEOUT_SECONDS)

        self.assertEqual(second.status, 0, history("job"))
        self.assertIn("id_", result("job"))
        (payment,) = payments.read_text().split()
        self.assertEqual([len(each["contents"]) for each in self.requests], [1, 3])
        self.assertIn(f"paid {payment}", json.dumps(self.requests[1]))


class PostgresKilledAgentTest(PostgresMixin, KilledAgentTest):
    pass
