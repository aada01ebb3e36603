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


def send(message: mail.EmailMessage) -> int:
    """Send a message, and return 1. Raise `NotPerformed` only if it has certainly not gone out."""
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
