"""An SPOE agent that returns the request's path in upper case."""

import logging

from haproxyspoa.payloads.ack import AckPayload
from haproxyspoa.spoa_server import SpoaServer


async def upper(path: str) -> AckPayload:
    return AckPayload().set_txn_var("upper", path.upper())


logging.disable()
agent = SpoaServer()
agent.handler("upper")(upper)
agent.run(host="10.79.0.9", port=12345)
