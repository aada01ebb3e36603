"""A mail server on the loopback interface, and the replies that an email's sender must classify."""

import socketserver
import threading

USUAL_REPLIES = {"greeting": "220 ready", "DATA": "354 continue"}
# The replies that differ from the usual ones, and the job's state after its only attempt.
# `None` closes the connection.
OUTCOMES = {
    "accepted": ({}, "done"),
    "outage": ({"greeting": None}, "given up"),
    "client refused": ({"EHLO": "550 no", "HELO": "550 no"}, "given up"),
    "login required": ({"MAIL": "530 Authentication required"}, "given up"),
    "address refused": ({"RCPT": "550 no"}, "given up"),
    "DATA refused": ({"DATA": "451 later"}, "given up"),
    "text refused": ({"text": "554 no"}, "given up"),
    "last reply garbled": ({"text": "ok"}, "unknown"),
    "last reply too long": ({"text": "250 " + "x" * 9000}, "unknown"),
    "last reply lost": ({"text": None}, "unknown"),
}


class MailSession(socketserver.StreamRequestHandler):
    """Enough of SMTP for one message."""

    def handle(self):
        self.replies = USUAL_REPLIES | (self.server.scripts.pop(0) if self.server.scripts else {})
        is_open = self.reply_to("greeting")
        while is_open and (line := self.rfile.readline()):
            command = line[:4].decode().upper()
            is_open = self.reply_to(command)
            if command == "DATA" and self.replies[command].startswith("354"):
                self.server.messages.append(b"".join(iter(self.rfile.readline, b".\r\n")))
                is_open = self.reply_to("text")

    def reply_to(self, event):
        """Send the reply, and return whether the connection stays open."""
        reply = self.replies.get(event, "250 accepted")
        if reply is not None:
            self.wfile.write(f"{reply}\r\n".encode())
        return reply is not None


class MailServer(socketserver.TCPServer):
    """Its port refuses connections until `start` is called. It ends with the test."""

    def __init__(self, test):
        super().__init__(("127.0.0.1", 0), MailSession, bind_and_activate=False)
        test.addCleanup(self.server_close)
        self.server_bind()
        self.host, self.port = self.server_address
        self.messages = []
        self._test = test

    def start(self, *scripts):
        """Give each connection the replies of the next script, and then the usual ones."""
        self.scripts = [*scripts]
        self.server_activate()
        threading.Thread(target=self.serve_forever, args=[0.01]).start()
        self._test.addCleanup(self.shutdown)
