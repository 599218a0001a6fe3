"""The situations of the balancing benchmark, and Causeway's goals in them."""

from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

RTT_MS = 40
# Seconds. Calls count from SETTLE after the situation begins.
WARM_UP, DURATION, SETTLE, RECOVERY = 6, 25, 3, 60
# Seconds: the mean work of a call, the client's patience, and the length of a long call.
WORK, DEADLINE, LONG_CALL = 0.05, 2.0, 5.0
# A replica with limited workers serves CAPACITY calls per second.
WORKERS = 3
CAPACITY = round(WORKERS / WORK)


class Place(NamedTuple):
    cluster: str
    zone: str


# The caller is in NEAR.
NEAR, ZONE_2, ZONE_3 = (Place("iad", f"AD-{number}") for number in (1, 2, 3))
FAR = Place("phx", "AD-1")


class Fault(Enum):
    NONE = auto()
    # Of the first replica:
    ERROR = auto()
    RESET = auto()
    HALF = auto()
    HANG = auto()
    # Of all replicas:
    CACHE_HITS = auto()
    SLOW_DATABASE = auto()
    COMMON_ERROR = auto()
    LONG_POLLS = auto()
    STREAMS = auto()
    QUOTA = auto()


@dataclass(frozen=True)
class Situation:
    name: str
    title: str
    places: tuple[Place, ...]
    fault: Fault = Fault.NONE
    protocol: str = "http"
    # Calls per second. Before and after the situation, the rate is half of CAPACITY.
    rate: int = CAPACITY
    workers: int = 1000
    # A call that would wait longer for a worker gets 503.
    max_wait: float = float("inf")
    # Whether the first replica must get its share back afterwards.
    recovers: bool = False
    # Goals: the shares of calls that fail and that leave must be below these.
    max_failed: float | None = None
    max_left: float | None = None

    @property
    def has_long_calls(self) -> bool:
        return self.fault in (Fault.LONG_POLLS, Fault.STREAMS)


def failing(
    name: str,
    title: str,
    fault: Fault,
    places: tuple[Place, ...] = (NEAR,) * 3,
    protocol: str = "http",
) -> Situation:
    return Situation(name, title, places, fault, protocol, recovers=True, max_failed=0.02)


def no_reason(name: str, title: str, fault: Fault) -> Situation:
    return Situation(name, title, (NEAR, ZONE_2, FAR), fault)


TWO_CLUSTERS = (NEAR, FAR, FAR, FAR)
# The longest come first, so that the last ones end together.
SITUATIONS = (
    failing("error", "one of three answers 503", Fault.ERROR),
    failing("grpc", "one of three answers UNAVAILABLE", Fault.ERROR, protocol="grpc"),
    failing("reset", "one of three resets", Fault.RESET),
    failing("flaky", "one of three fails half of its calls", Fault.HALF),
    failing("zone", "one per zone, the caller's answers 503", Fault.ERROR, (NEAR, ZONE_2, ZONE_3)),
    Situation(
        "queues",
        "two clusters, twice the local capacity",
        TWO_CLUSTERS,
        rate=2 * CAPACITY,
        workers=WORKERS,
        recovers=True,
        max_failed=0.001,
    ),
    Situation(
        "sheds",
        "twice the local capacity, with a short queue",
        TWO_CLUSTERS,
        rate=2 * CAPACITY,
        workers=WORKERS,
        max_wait=4 * WORK,
    ),
    Situation(
        "half",
        "two clusters, half the local capacity",
        TWO_CLUSTERS,
        rate=CAPACITY // 2,
        workers=WORKERS,
        max_failed=0.001,
        max_left=0.01,
    ),
    Situation(
        "zones",
        "the near one is overloaded, other zones are idle",
        (NEAR, ZONE_2, ZONE_2, ZONE_3, ZONE_3),
        rate=100,
        workers=WORKERS,
    ),
    Situation(
        "cache",
        "twice the local capacity, and cache hits skip the queue",
        TWO_CLUSTERS,
        Fault.CACHE_HITS,
        rate=3 * CAPACITY,
        workers=WORKERS,
    ),
    Situation("hangs", "the near one hangs on half of its calls", (NEAR, ZONE_2, FAR), Fault.HANG),
    Situation("pair", "one of two answers 503", (NEAR, NEAR), Fault.ERROR),
    no_reason("database", "all wait for a slow database", Fault.SLOW_DATABASE),
    no_reason("common", "all answer 500 to a fifth of the calls", Fault.COMMON_ERROR),
    no_reason("polls", "a fifth of the calls are long polls", Fault.LONG_POLLS),
    no_reason("streams", "a fifth of the calls are streams", Fault.STREAMS),
    no_reason("quota", "all answer 429 to half of the calls", Fault.QUOTA),
)
