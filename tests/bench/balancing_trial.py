"""One balancer in one situation: the replicas, an open-loop client, and the records of both."""

import asyncio
import contextlib
import heapq
import random
import socket
import time
from collections import defaultdict
from dataclasses import dataclass
from functools import partial

import balancing_situations as situations
from balancing_protocols import PROTOCOLS, Connection, Reply
from balancing_situations import DEADLINE, DURATION, LONG_CALL, WARM_UP, WORK, Fault, Situation
from wan_network import PREFIX, Sides
from wan_setups import Address

# The share of calls that a fault affects, unless it affects all.
AFFECTED = {
    Fault.HALF: 0.5,
    Fault.HANG: 0.5,
    Fault.CACHE_HITS: 1 / 3,
    Fault.QUOTA: 0.5,
    Fault.COMMON_ERROR: 0.2,
    Fault.LONG_POLLS: 0.2,
    Fault.STREAMS: 0.2,
}
FIRST_REPLICA_REPLIES = {Fault.ERROR: Reply(503), Fault.HALF: Reply(500), Fault.RESET: Reply(None)}
COMMON_REPLIES = {
    Fault.CACHE_HITS: Reply(200),
    Fault.COMMON_ERROR: Reply(500),
    Fault.QUOTA: Reply(429),
    Fault.STREAMS: Reply(200, LONG_CALL),
}
COMMON_DELAYS = {Fault.SLOW_DATABASE: 5 * WORK, Fault.LONG_POLLS: LONG_CALL}


@dataclass
class Call:
    # Seconds after the situation begins.
    due: float
    work: float
    fault: Fault
    is_long: bool
    # The client's record. The latency counts from `due`, and `lag` is the client's own part.
    succeeded: bool = False
    latency: float = 0
    lag: float = 0
    # The applications' record.
    replica: int | None = None


def plan_calls(situation: Situation, seed: int) -> list[Call]:
    """Poisson arrivals. The work has a gamma distribution with a deviation of half its mean."""
    chance = random.Random(f"{seed} {situation.name}")
    end = DURATION + (situations.RECOVERY if situation.recovers else 0)
    calls = []
    due = float(-WARM_UP)
    while due < end:
        is_active = 0 <= due < DURATION
        is_affected = is_active and chance.random() < AFFECTED.get(situation.fault, 1)
        fault = situation.fault if is_affected else Fault.NONE
        work = chance.gammavariate(4, WORK / 4)
        calls.append(Call(due, work, fault, is_affected and situation.has_long_calls))
        due += chance.expovariate(situation.rate if is_active else situations.CAPACITY / 2)
    return calls


class Trial:
    """Each call goes to a random one of `targets`: the replicas, until a proxy replaces them."""

    def __init__(self, situation: Situation, network: Sides, seed: int) -> None:
        self.situation = situation
        self.calls = plan_calls(situation, seed)
        self.chance = random.Random(seed)
        self.protocol = PROTOCOLS[situation.protocol]
        self.listeners = []
        for place in situation.places:
            with network.inside(place.cluster):
                listener = socket.create_server((f"{PREFIX[place.cluster]}.2", 0))
            listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            self.listeners.append(listener)
        self.replicas: list[Address] = [listener.getsockname() for listener in self.listeners]
        self.targets = self.replicas
        # For each replica, a heap of the times at which its workers will be free.
        self.free_at = [[0.0] * situation.workers for _ in self.replicas]
        self.idle: dict[Address, list[Connection]] = defaultdict(list)

    async def start_replicas(self) -> None:
        self.servers = [
            await asyncio.start_server(partial(self._serve, replica), sock=listener, backlog=1024)
            for replica, listener in enumerate(self.listeners)
        ]

    async def _serve(
        self, replica: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        with contextlib.suppress(OSError, EOFError, asyncio.CancelledError):
            await self.protocol(reader, writer).serve(partial(self._handle, replica))
        writer.close()

    async def _handle(self, replica: int, number: int) -> Reply:
        """Like most applications, it also does the work for callers that have left."""
        call = self.calls[number]
        call.replica = replica
        if replica == 0 and call.fault in FIRST_REPLICA_REPLIES:
            return FIRST_REPLICA_REPLIES[call.fault]
        if replica == 0 and call.fault == Fault.HANG:
            await asyncio.sleep(2 * DEADLINE)
        if call.fault in COMMON_REPLIES:
            return COMMON_REPLIES[call.fault]
        now = time.monotonic()
        wait = max(self.free_at[replica][0] - now, 0)
        if wait > self.situation.max_wait:
            return Reply(503)
        heapq.heapreplace(self.free_at[replica], now + wait + call.work)
        await asyncio.sleep(wait + call.work + COMMON_DELAYS.get(call.fault, 0))
        return Reply(200)

    async def run(self, delay: float) -> None:
        begins = time.monotonic() + delay + WARM_UP
        tasks = []
        for number, call in enumerate(self.calls):
            due = begins + call.due
            await asyncio.sleep(due - time.monotonic())
            tasks.append(asyncio.create_task(self._record(number, due)))
        for task in tasks:
            await task
        for connections in self.idle.values():
            for connection in connections:
                connection.writer.close()

    async def _record(self, number: int, due: float) -> None:
        call = self.calls[number]
        call.lag = time.monotonic() - due
        deadline = DEADLINE + (LONG_CALL if call.is_long else 0)
        with contextlib.suppress(OSError, EOFError, asyncio.TimeoutError):
            call.succeeded = await asyncio.wait_for(self._send(number), deadline)
        call.latency = time.monotonic() - due

    async def _send(self, number: int) -> bool:
        target = self.chance.choice(self.targets)
        connection = await self._connect(target)
        path = "/bench.Work/Watch" if self.calls[number].is_long else "/bench.Work/Call"
        try:
            succeeded = await connection.call(path, number)
        except BaseException:
            connection.writer.close()
            raise
        self.idle[target].append(connection)
        return succeeded

    async def _connect(self, target: Address) -> Connection:
        while self.idle[target]:
            connection = self.idle[target].pop()
            if not (connection.reader.at_eof() or connection.writer.is_closing()):
                return connection
            connection.writer.close()
        return self.protocol(*await asyncio.open_connection(*target))
