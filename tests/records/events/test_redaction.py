"""A stored error loses its secrets, and nothing else.

`tests.integration.drivers.test_http_errors` checks the exceptions of real HTTP clients.
"""

import json
import os
import unittest
from unittest import mock
from urllib.parse import quote

from leasekit import NotPerformed
from leasekit.agents.tools import refusals
from leasekit.util.text import storable_text

SECRET = "sk-9f3Kq_81x.Zz"
WITH_SECRET = r"""
401 for url: https://api.example.com/v1?api_key=***&page=2
for url 'https://maps.example.com/json?address=x&key=***' (status 403)
GET https://s3.example.com/a?X-Amz-Security-Token=***&X-Amz-Signature=***: 403
<a href="/v1?page=2&amp;accessToken=***">
{"url":"https://api.example.com/?sig=***","error":"expired"}
https://bot:***@api.example.com:8443/users/bob@example.com: 404
smtp://bot@example.com:***@mail.example.com:587 refused bob@example.com
http://api:8080 failed, and so did redis://:***@cache:6379/0
unable to access 'https://***@git.example.com/repo.git/'
postgresql://db/jobs?p%61ssword=*** is unreachable
postgresql://me:***@db/jobs?user=me@example.com
connect("host=db password=***", autocommit=True)
Command '['curl', '-H', 'Authorization: Basic ***', 'https://example.com']' failed
Command '['curl', '-H', 'X-Api-Key: ***', '-d', 'client_secret=***&scope=a']' failed
Illegal header value b'Bearer ***\n'
Headers([('x-api-key', '***'), ('accept', '*/*')])
requests.get("https://api.example.com/v1?token=***", timeout=5)
"""
WITH_POSITIONED_SECRET = """
404 Not Found for url: https://hooks.slack.com/services/T0123ABCD/B0456EFGH/***
Max retries exceeded with url: /api/webhooks/123456789/*** (Caused by NameResolutionError)
for url 'https://api.telegram.org/bot123456:***/sendMessage'
https://a.webhook.office.com/webhookb2/a@b/IncomingWebhook/***/c
Command '['curl', '-u', 'shop:***', 'https://example.com']' returned non-zero exit status 7.
Command 'curl -sS --user shop:*** https://example.com' timed out
Command '['mysqldump', '-h', 'db', '-p***', 'shop']' returned non-zero exit status 2.
curl -sSu shop:*** -ushop:*** -u ***: --oauth2-bearer *** -H 'X-Auth-Key: ***' -H 'Cookie: a=***'
MYSQL_PWD=*** gpg --passphrase *** -c a
sshpass -p *** ssh -p 2222 backup
docker login -u shop -p '***' registry.example.com
['redis-cli', '-h', 'cache', '-a', '***', 'ping']
['aws', 'configure', '--secret-access-key', '***', '--token', '***']
openssl enc -pass pass:*** -in a
DRIVER=x;UID=shop;PWD=***;AccountKey=***;Timeout=5
"""
WITH_QUOTED_SECRET = """
requests.get(url, params={"api_key": ***, "page": 2})
requests.get(url, auth=("bot", ***), timeout=5)
httpx.get(url, auth=httpx.BasicAuth(user, ***))
session.headers["Authorization"] = ***
boto3.client("s3", aws_secret_access_key=***, region_name="eu")
host=db password=*** dbname=jobs
request failed: { user: 'ada', password: ***, page: 2 }
  accessToken: ***,
"""
WITHOUT_SECRET = """
POST https://api.example.com: 422 invalid recipient bob@example.com
POST https://api.example.com:8443: 422 invalid recipient bob@example.com
https://api.example.com answered:unknown user bob@example.com
smtp://mail.example.com:587 refused: 552 mailbox full for bob@example.com
postgresql+psycopg://db:5432/jobs has no role bob@example.com
404 Not Found for url: http://users.example.com:8080/v1/users/bob@example.com
http://[::1]:8080/@bob and http://api:8080?to=bob@example.com
{"url":"https://api.example.com:8443","to":"bob@example.com"}
{"url":"https://api.example.com","to":"bob@example.com"}
requests.post("https://api.example.com", json={"to": "bob@example.com"})
requests.get(f"http://{host}:{port}/users/{name}@example.com")
requests.get("https://api.example.com/?api_key=" + key, timeout=5)
client = Client(api_key=api_key, max_tokens=100000000, timeout=5)
https://api.example.com/?sort_key=name&monkey=1&code=404
WWW-Authenticate: Bearer error="invalid_token"; missing bearer credentials; token: expired
if password == expected:
SyntaxError: unexpected token: '}'
date -u +%H:%M; git push -u origin main; rsync -a backup:reports/ .; pg_dump --no-password shop
docker run -u www:www --name mongo -p 27017:27017 mongo
cd /var/lib/mysql && find . -print; cp out.zip -P /srv
mkdir -p out; ssh -p 2222 host; docker run -u 1000:1000 -p 80:80 image; mysql -P 3306 -p shop
docker login --password-stdin example.com; the option --token is required
"""


class RedactionTest(unittest.TestCase):
    def test_only_the_secret_is_replaced(self):
        for lines, secret in (
            (WITH_SECRET, SECRET),
            (WITH_POSITIONED_SECRET, "Kq_81x-Zz9f3"),
            (WITH_QUOTED_SECRET, "'two words'"),
        ):
            for line in lines.strip().splitlines():
                with self.subTest(line):
                    self.assertEqual(storable_text(line.replace("***", secret)), line)
                    self.assertEqual(storable_text(line), line)

    def test_long_value_of_a_variable_with_a_secrets_name(self):
        variables = {
            "AWS_SECRET_ACCESS_KEY": "correct\\horse battery",
            "A_TOKEN": "short",
            "TOKEN_URL": "a long plain value",
        }
        storable_text("a message before the program has loaded its settings")
        with mock.patch.dict(os.environ, variables):
            message = f"{[*variables.values()]} {quote(variables['AWS_SECRET_ACCESS_KEY'])}"
            text = storable_text(message)
            refusal = refusals.describe(NotPerformed(f"{message} --token {SECRET}"), {})
        self.assertEqual(refusal.message, f"{message} --token {SECRET}")  # which a retry replays
        self.assertEqual(text, "['***', 'short', 'a long plain value'] ***")

    def test_json_inside_json(self):
        text = json.dumps({"password": 'two "quoted" words', "user": "ada"})
        for _ in range(2):
            text = json.dumps({"body": text})
            self.assertRegex(storable_text(text), r'password\\+": \*\*\*, \\+"user')

    def test_password_in_a_url_need_not_be_escaped(self):
        for password in "a b", "a/b", "a@b", "a:?#b", "1234", "12.a", "a'b", "a@b@c":
            for start in "https://me", "postgresql://me", "postgresql+psycopg://me@corp":
                self.assertEqual(storable_text(f"{start}:{password}@db/a"), f"{start}:***@db/a")
        self.assertEqual(storable_text("postgres://me:1/a@b/c@db"), "postgres://me:***@db")

    def test_text_without_a_secret_is_unchanged(self):
        for line in WITHOUT_SECRET.strip().splitlines():
            with self.subTest(line):
                self.assertEqual(storable_text(line), line)
