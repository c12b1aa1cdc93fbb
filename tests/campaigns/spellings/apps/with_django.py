"""The site in Django."""
import json
from collections.abc import Callable
from pathlib import Path

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path

settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], SECRET_KEY="unused")


def view(name: str, condition: Callable[[HttpRequest], bool] = lambda _: True) -> Callable[..., HttpResponse]:
    return lambda request, **_: HttpResponse(f"served:{name}" if condition(request) else "other")


resources = json.loads(Path(__file__).with_name("site.json").read_text())
urlpatterns = [
    *(path(route.removeprefix("/"), view(name)) for route, name in resources.items()),
    path("admin/<path:rest>", view("admin")),
    path("tool", view("action", lambda request: request.GET.get("action") == "delete")),
    path("items/7", view("removal", lambda request: request.method == "DELETE")),
]
app = get_wsgi_application()
