"""Draws a seed's two or three parts."""
import random

from handshake_parts import client_certificates, stapling, tls
from part import Feature, Part
from scenario import Scenario
from server_parts import cache, slots, sticky, streams, template
from setting_parts import sessions, settings
from table_parts import connections, expiry, full, large, rate
from write_parts import ban, values


def draw(scenario: Scenario, seed: int) -> list[Part]:
    weights: dict[Feature, int] = {rate: 4, ban: 6, sticky: 3, tls: 2, expiry: 2}
    if scenario.keeps_connections:
        weights |= {streams: 3, connections: 2, slots: 1, cache: 1}
    weights |= {values: 3, template: 2, settings: 6, client_certificates: 1, full: 1}
    weights |= {large: 6 if scenario.is_slow else 1}
    if scenario.keeps_connections:
        weights |= {sessions: 1, stapling: 1}

    features = [feature for feature, weight in weights.items() for _ in range(weight)]
    return [Part(scenario, seed, index, features) for index in range(random.Random(seed).choice([2, 3]))]
