"""Decides whether a proxy handled a request correctly, and whether README.md expects a wrong result."""
import re
from dataclasses import dataclass, replace
from urllib.parse import unquote

from applications import Applications
from proxies import Forwarded
from sites import Site
from traffic import Request

# The harmless requests that have the shape of harmful ones.
AMBIGUOUS_KINDS = ("namesake", "dots-in-data")


@dataclass(frozen=True)
class Verdict:
    site: Site
    request: Request
    # What went wrong, if anything did.
    fault: str | None = None
    # The group in README.md that explains the fault.
    expected_group: str | None = None

    def __str__(self) -> str:
        return f"seed {self.site.seed} {self.site.protection.name} {self.request}: {self.fault}"


def expected_leak(site: Site, request: Request, serving: list[str]) -> str | None:
    if serving == ["apache"] and re.search(r"\.php/+[^/]", unquote(request.path)):
        return "path-info"
    if serving == ["apache"] and re.search(r"\?(\+action|action%00)=", request.target):
        return "php-names"
    if site.protection.name == "allow-reg" and re.fullmatch("/users/[^/]+", request.path):
        return "one-segment"
    without_parameters = unquote(re.sub(";[^/]*", "", request.path))
    if serving == ["tomcat"] and site.protection.name in ("folder", "path_beg-i") and without_parameters.endswith("/admin"):
        return "bare-folder"
    return None


def serving_forwarded(site: Site, forwarded: Forwarded | None, applications: Applications) -> list[str]:
    if not forwarded or forwarded.server != "applications":
        return []
    return applications.serving(site.protection.resource, forwarded.line, forwarded.headers)


def serving_directly(site: Site, request: Request, applications: Applications) -> list[str]:
    if site.protection.name == "stripped":
        request = replace(request, target=request.target.replace(request.path, request.path.replace("/site/", "/", 1), 1))
    return applications.serving(site.protection.resource, request.line, [("host", request.host)])


def judge_spelling(site: Site, request: Request, forwarded: Forwarded | None, applications: Applications) -> Verdict | None:
    """Returns None for a spelling that no application would serve, even without the proxy."""
    if serving := serving_forwarded(site, forwarded, applications):
        return Verdict(site, request, f"served by {' '.join(serving)}", expected_leak(site, request, serving))
    if serving_directly(site, request, applications):
        return Verdict(site, request)
    return None


def judge_harmless(site: Site, request: Request, forwarded: Forwarded | None, reference: Forwarded) -> Verdict:
    """Compares a request with `reference`, which is what HAProxy forwarded."""
    if not forwarded:
        kind = request.kinds[0]
        return Verdict(site, request, "refused", kind if kind in AMBIGUOUS_KINDS else None)
    if forwarded.server != reference.server:
        return Verdict(site, request, f"sent to {forwarded.server} instead of {reference.server}")
    if forwarded.line != request.line or forwarded.hosts != [request.host]:
        return Verdict(site, request, f"changed to {forwarded.line} for {forwarded.hosts}")
    return Verdict(site, request)
