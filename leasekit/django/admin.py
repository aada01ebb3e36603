"""Add the dashboard to the admin site, which imports this module by itself."""

from collections.abc import Callable
from functools import cached_property
from io import BytesIO
from typing import Any

from django.contrib import admin
from django.core.exceptions import PermissionDenied
from django.db import connections, transaction
from django.http import HttpRequest, HttpResponse
from django.urls import URLPattern, path, reverse
from django.views.decorators.csrf import csrf_exempt

from leasekit.django import models
from leasekit.django.database import is_testing, queue_url
from leasekit.util.shell import program
lazy from leasekit.dashboard.routes import Dashboard
lazy from leasekit.dashboard.web import Request


@admin.register(models.LeasesDashboard)
class DashboardAdmin(admin.ModelAdmin):  # type: ignore[type-arg]  # only its stubs are generic
    """Replaces the usual views of a model with the dashboard's pages."""

    @cached_property
    def _dashboard(self) -> Dashboard:
        return Dashboard(queue_url)

    def has_view_permission(self, request: HttpRequest, obj: object = None) -> bool:
        """Return whether the user may read."""
        return _has_permission(request, "view") or self.has_change_permission(request)

    def has_change_permission(self, request: HttpRequest, obj: object = None) -> bool:
        """Return whether the user may also act."""
        return _has_permission(request, "change")

    def get_urls(self) -> list[URLPattern]:
        """Return the overview as the model's list, and the other pages beside it."""

        @csrf_exempt  # the dashboard checks the origin and the token of its own forms
        def show(request: HttpRequest, page: str = "") -> HttpResponse:
            return self._respond(request, page)

        view: Callable[..., HttpResponse] = self.admin_site.admin_view(show)
        for alias in connections:  # on SQLite, an action would wait for its own request's lock
            view = transaction.non_atomic_requests(alias)(view)
        return [path("", view, name="leasekit_leasesdashboard_changelist"), path("<page>", view)]

    def _respond(self, request: HttpRequest, page: str) -> HttpResponse:
        if not self.has_view_permission(request):
            raise PermissionDenied
        try:
            queue_url()
        except RuntimeError as error:  # a project's tests can expect every admin page to open
            status = 200 if is_testing() else 503
            return HttpResponse(f"The dashboard is unavailable: {error}", "text/plain", status)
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
        headers = response.all_headers()
        cookie = headers.pop("Set-Cookie", "")
        converted = HttpResponse(response.text, status=response.status, headers=headers)
        converted.cookies.load(cookie)
        return converted


def _has_permission(request: HttpRequest, action: str) -> bool:
    user: Any = request.user  # the stubs omit what the admin site requires of a user
    return bool(user.has_perm(f"leasekit.{action}_dashboard"))
