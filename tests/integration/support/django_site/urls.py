"""Views that add jobs."""

from django.http import HttpResponse
from django.urls import path

from .tasks import note


def add(request):
    name = note.add("from a view")
    if "fail" in request.GET:
        raise ValueError("the view has failed")
    return HttpResponse(name)


async def add_in_coroutine(request):
    return HttpResponse([note.add("blocking"), await note.add_async("awaited")])


urlpatterns = [path("add", add), path("async", add_in_coroutine)]
