"""Accept orders."""

from django import forms
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.views.decorators.csrf import csrf_exempt

from .tasks import place_order


class OrderForm(forms.Form):
    """What a customer submits."""

    email = forms.EmailField(max_length=254)


@csrf_exempt  # so that curl can call it
def create_order(request: HttpRequest) -> HttpResponse:
    """Store an order together with the job that confirms it."""
    form = OrderForm(request.POST)
    if not form.is_valid():
        return JsonResponse(form.errors, status=400)
    place_order(form.cleaned_data["email"])
    return HttpResponse(status=202)
