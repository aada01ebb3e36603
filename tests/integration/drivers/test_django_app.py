"""Run the tests in `django_site` as a project would."""

from tests.integration.support.django_project import CASES, SITE, NewDatabaseMixin, RunnerTestCase

WITH_ADMIN = """
INSTALLED_APPS += [f"django.contrib.{app}" for app in ("admin", "auth", "messages", "sessions")]
MIDDLEWARE = [
    "django.contrib.sessions.middleware.SessionMiddleware",
    "django.middleware.csrf.CsrfViewMiddleware",
    "django.contrib.auth.middleware.AuthenticationMiddleware",
    "django.contrib.messages.middleware.MessageMiddleware",
]
TEMPLATES = [{
    "BACKEND": "django.template.backends.django.DjangoTemplates",
    "APP_DIRS": True,
    "OPTIONS": {"context_processors": [
        "django.template.context_processors.request",
        "django.contrib.auth.context_processors.auth",
        "django.contrib.messages.context_processors.messages",
    ]},
}]
STATIC_URL = "static/"
DATABASES["default"]["ATOMIC_REQUESTS"] = True
if "sqlite" in DATABASES["default"]["ENGINE"]:
    DATABASES["default"]["TEST"] = {"NAME": "test.sqlite3"}"""


class SQLiteTest(RunnerTestCase):
    def test_cases(self):
        self.assertRegex(self.manage("test", *CASES), r"Ran [1-9]\d tests")

    def test_admin_site(self):
        self.add_settings(WITH_ADMIN)
        self.assertIn("Ran 5 tests", self.manage("test", f"{SITE}.cases_of_admin"))


class PostgresTest(NewDatabaseMixin, SQLiteTest):
    pass
