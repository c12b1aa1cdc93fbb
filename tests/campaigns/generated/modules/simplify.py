"""Simpler forms of a case: with fewer steps, optional lines and headers."""
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial

from framework import shorter

from . import files
from .case import Exchange, Response, Site, is_optional


def simpler(site: Site, place: str) -> Iterator[Site]:
    """`place` is that of the difference to preserve."""
    if place.isdigit() and len(site.steps) > 1:
        number = int(place)
        yield replace(site, steps=[site.steps[number]])
        if number + 1 < len(site.steps):
            yield replace(site, steps=site.steps[:number + 1])

    optional = [entry for entries in site.files.values() for entry in entries if is_optional(entry)]
    for kept in shorter(optional):
        if unwanted := [entry for entry in optional if entry not in kept]:
            yield replace(site, files=files.without_entries(site, unwanted))
    for steps in shorter(site.steps):
        yield replace(site, steps=steps)
    if site.keep_alive:
        yield replace(site, keep_alive=False)

    yield from simpler_responses(site)
    for number, step in enumerate(site.steps):
        if isinstance(step, Exchange):
            for exchange in simpler_exchanges(step):
                yield replace(site, steps=[*site.steps[:number], exchange, *site.steps[number + 1:]])


def simpler_responses(site: Site) -> Iterator[Site]:
    """Changes all responses alike, because the copies of a cached page must differ only in their numbers."""
    responses = [step.response for step in site.steps if isinstance(step, Exchange)]
    headers = sorted({header for response in responses for header in response.headers if header[0] != "X-Copy"})
    for kept in shorter(headers):
        unwanted = set(headers) - set(kept)
        yield with_responses(site, partial(without_headers, unwanted))
    if any(response.size for response in responses):
        yield with_responses(site, partial(replace, size=0))


def without_headers(unwanted: set[tuple[str, str]], response: Response) -> Response:
    return replace(response, headers=[header for header in response.headers if header not in unwanted])


def with_responses(site: Site, change: Callable[[Response], Response]) -> Site:
    steps = [replace(one, response=change(one.response)) if isinstance(one, Exchange) else one for one in site.steps]
    return replace(site, steps=steps)


def simpler_exchanges(exchange: Exchange) -> Iterator[Exchange]:
    request = exchange.request
    for headers in shorter(request.headers):
        yield replace(exchange, request=replace(request, headers=headers))
    for actions in shorter(exchange.agent_actions):
        yield replace(exchange, agent_actions=actions)

    if request.version != "1.1":
        yield replace(exchange, request=replace(request, version="1.1"))
    if request.size:
        yield replace(exchange, request=replace(request, size=0))
