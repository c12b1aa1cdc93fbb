"""A DNS server for the names MACHINE.test and PART.test."""
import random
import socket
import struct

from lab.waits import background
from scenario import MACHINES, SERVERS

HEADER_BYTES = 12
TYPE_A = 1


class NameServer:
    def __init__(self) -> None:
        self.machines = {machine: [machine] for machine in MACHINES}  # by the first label of a name
        self.socket = socket.socket(type=socket.SOCK_DGRAM)
        self.socket.bind((SERVERS, 53))
        background(self._serve)

    def _serve(self) -> None:
        while True:
            query, sender = self.socket.recvfrom(512)
            self.socket.sendto(self._respond(query), sender)

    def _respond(self, query: bytes) -> bytes:
        name_end = query.index(0, HEADER_BYTES) + 1
        label = query[HEADER_BYTES + 1 :][: query[HEADER_BYTES]].decode()
        machines = self.machines.get(label, []) if struct.unpack_from("!H", query, name_end) == (TYPE_A,) else []

        response = query[:2] + struct.pack("!5H", 0x8180, 1, len(machines), 0, 0) + query[HEADER_BYTES : name_end + 4]
        # As with round-robin DNS, each node receives the records in another order.
        for machine in random.sample(machines, len(machines)):
            response += struct.pack("!3HIH", 0xC000 | HEADER_BYTES, TYPE_A, 1, 1, 4) + socket.inet_aton(MACHINES[machine])
        return response
