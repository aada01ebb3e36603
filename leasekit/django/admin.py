"""Add the dashboard to the admin site, which imports this module by itself."""

from collections.abc import Callable
from functools import cached_property
from io import BytesIO

from django.contrib import admin
from django.core.exceptions import PermissionDenied
from django.db import connections, transaction
from django.http import HttpRequest, HttpResponse
from django.urls import URLPattern, path, reverse
from django.views.decorators.csrf import csrf_exempt

from leasekit.django import models
from leasekit.django.database import queue_url
from leasekit.util.shell import program
lazy from leasekit.dashboard.routes import Dashboard
lazy from leasekit.dashboard.web import Request


@admin.register(models.Dashboard)
class DashboardAdmin(admin.ModelAdmin):  # type: ignore[type-arg]  # only its stubs are generic
    """Replaces the usual views of a model with the dashboard's pages."""

    @cached_property
    def _dashboard(self) -> Dashboard:
        return Dashboard(queue_url)

    def get_urls(self) -> list[URLPattern]:
        """Return the overview as the model's list, and the other pages beside it."""

        @csrf_exempt  # the dashboard checks the origin and the token of its own forms
        def show(request: HttpRequest, page: str = "") -> HttpResponse:
            return self._respond(request, page)

        view: Callable[..., HttpResponse] = self.admin_site.admin_view(show)
        for alias in connections:  # on SQLite, an action would wait for its own request's lock
            view = transaction.non_atomic_requests(alias)(view)
        return [path("", view, name="leasekit_dashboard_changelist"), path("<page>", view)]

    def _respond(self, request: HttpRequest, page: str) -> HttpResponse:
        if not self.has_view_permission(request):
            raise PermissionDenied
        environ = request.META | {
            "HTTP_HOST": request.get_host(),
            "PATH_INFO": f"/{page}",
            "wsgi.input": BytesIO(request.body),
            "wsgi.url_scheme": request.scheme,
        }
        authorized = Request(environ, may_act=self.has_change_permission(request))
        home = reverse("admin:index", current_app=self.admin_site.name)
        with program.set(("python3", "manage.py", "leases")):
            response = self._dashboard.respond(authorized, parent=("Admin site", home))
        headers = dict(response.list_headers())
        cookie = headers.pop("Set-Cookie", "")
        converted = HttpResponse(response.text, status=response.status, headers=headers)
        converted.cookies.load(cookie)
        return converted
