"""The dashboard in the admin site. `test_django_app` adds the settings that this needs."""

from io import StringIO
from urllib.parse import urlencode, urljoin

from django.contrib import admin
from django.contrib.auth.models import Permission, User
from django.core.management import call_command
from django.test import Client, TestCase, TransactionTestCase, override_settings
from django.urls import path

from leasekit import status
from leasekit.django import queue_url
from tests.dashboard.support import Document

from .tasks import note

ROOT = "/admin/leasekit/leasesdashboard/"
JOB = f"{ROOT}job?name=a"
urlpatterns = [path("admin/", admin.site.urls)]


@override_settings(ROOT_URLCONF=__name__)
class SmokeTest(TestCase):
    def test_page_opens_although_it_cannot_see_the_tests_jobs(self):
        self.client.force_login(User.objects.create(is_staff=True, is_superuser=True))
        self.assertContains(self.client.get(ROOT), "TransactionTestCase")


@override_settings(ROOT_URLCONF=__name__)
class AdminTest(TransactionTestCase):
    def setUp(self):
        note.using(name="a").add("text")

    def log_in(self, *permissions, **flags):
        user = User.objects.create(username=str(User.objects.count()), **flags)
        user.user_permissions.set(Permission.objects.filter(codename__in=permissions))
        self.client = Client(enforce_csrf_checks=True, headers={"Sec-Fetch-Site": "same-origin"})
        self.client.force_login(user)

    def read_form(self):
        response = self.client.get(JOB)
        return Document(JOB, 200, {}, response.text).forms["Cancel job"][0]

    def post(self, form, **options):
        body = urlencode(form)
        return self.client.post(JOB, body, "application/x-www-form-urlencoded", **options)

    def state(self):
        return status("a", db=queue_url()).jobs[0].state

    def test_superuser_finds_it_and_acts(self):
        self.log_in(is_staff=True, is_superuser=True)
        self.assertContains(self.client.get("/admin/"), f'href="{ROOT}"')
        self.assertContains(self.client.get("/admin/leasekit/"), f'href="{ROOT}"')
        self.assertContains(self.client.get(ROOT), '<a href="/admin/">Admin site</a>')
        self.assertContains(self.client.get(f"{ROOT}style.css"), "color-scheme")
        form = self.read_form()
        self.assertEqual(self.post(form | {"token": ""}).status_code, 403)
        self.assertEqual(self.post(form, headers={"Sec-Fetch-Site": "cross-site"}).status_code, 403)
        self.assertContains(
            self.client.get(urljoin(JOB, self.post(form)["Location"])), "was cancelled"
        )
        self.assertEqual(self.state(), "cancelled")
        self.assertIn("frame-ancestors 'none'", self.client.get(ROOT)["Content-Security-Policy"])

    def test_others_need_a_permission(self):
        self.assertEqual(self.client.get(JOB).status_code, 302)
        self.log_in("change_dashboard")  # but is not staff
        self.assertEqual(self.client.get(JOB).status_code, 302)
        self.log_in(is_staff=True)
        self.assertEqual(self.client.get(JOB).status_code, 403)
        self.assertNotContains(self.client.get("/admin/"), ROOT)

        self.log_in("change_dashboard", is_staff=True)
        form, cookie = self.read_form(), self.client.cookies["leases_form"].value
        operator = self.client
        self.log_in("view_dashboard", is_staff=True)
        self.client.cookies["leases_form"] = cookie
        self.assertNotContains(self.client.get(JOB), "<button")
        self.assertEqual((self.post(form).status_code, self.state()), (403, "waiting"))
        self.client = operator
        self.assertEqual((self.post(form).status_code, self.state()), (303, "cancelled"))

    async def test_works_under_asgi(self):
        user = await User.objects.acreate(username="ada", is_staff=True, is_superuser=True)
        await self.async_client.aforce_login(user)
        page = Document(JOB, 200, {}, (await self.async_client.get(JOB)).text)
        response = await self.async_client.post(
            JOB,
            urlencode(page.forms["Cancel job"][0]),
            "application/x-www-form-urlencoded",
            headers={"Origin": "http://testserver"},
        )
        self.assertEqual(response.status_code, 303)

    def test_model_without_a_table_disturbs_no_command(self):
        for command in ["dumpdata"], ["dumpdata", "--all"], ["makemigrations", "--check"]:
            call_command(*command, stdout=StringIO())
