"""Send an email, and tell a refusal from an outcome that is unknown."""

import smtplib
from contextlib import closing

from django.core import mail

from leasekit import NotPerformed

REFUSALS = (
    smtplib.SMTPHeloError,
    smtplib.SMTPNotSupportedError,
    smtplib.SMTPRecipientsRefused,
    smtplib.SMTPSenderRefused,
)


def send(message: mail.EmailMessage, key: str | None = None) -> int:
    """Send a message, and return 1. Raise `NotPerformed` only if it has certainly not gone out.

    An effect's `key` becomes the Message-ID, by which a person can find it in the server's log.
    """
    if key is not None:
        message.extra_headers["Message-ID"] = f"<{key}@example.com>"
    # Django 6.1 has added `mailers`.
    mailer = mail.mailers.default if hasattr(mail, "mailers") else mail.get_connection()
    try:
        mailer.open()
    except OSError as error:
        raise NotPerformed from error
    with closing(mailer):
        try:
            return mailer.send_messages([message])
        except REFUSALS as error:
            raise NotPerformed from error
        except smtplib.SMTPDataError as error:
            if error.smtp_code < 400:  # a garbled reply is no refusal
                raise
            raise NotPerformed from error
