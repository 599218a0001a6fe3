"""The emulated line between the routers of two sites, and its faults."""

import select
import socket
import subprocess
from contextlib import ExitStack

from sites import PORT, Site
from system import expect, new_socket, run

PROTOCOLS = {"udp": socket.SOCK_DGRAM, "tcp": socket.SOCK_STREAM}


class Line:
    """It has an MTU of 1500, and by default a queue of 60 ms."""

    def __init__(self, first: Site, second: Site, mbit: int, rtt_ms: int = 40) -> None:
        self.ends = [(first, second), (second, first)]
        self.mbit, self.rtt_ms = mbit, rtt_ms
        argv = ["causeway-wan", "--between", first.name, second.name]
        pipe = subprocess.PIPE
        self.emulator = subprocess.Popen(argv, stdin=pipe, stdout=pipe, text=True)
        expect(self._answer().startswith("linked"), "the emulator did not start")
        for here, there in self.ends:
            device = f"to-{there.name}"
            commands = f"""link set wan0 name {device} mtu 1500 txqueuelen 5000 up
                route add {there.prefix} dev {device}"""
            run(f"ip -n {here.name} -b -", commands)
        self.configure()

    def _answer(self) -> str:
        assert self.emulator.stdout
        return str(self.emulator.stdout.readline()).strip()

    def configure(self, **changes: object) -> None:
        """Sets the emulator's options."""
        usual = {"delay": f"{self.rtt_ms // 2}ms", "rate": f"{self.mbit}mbit"}
        options = usual | {"queue": self.mbit * 7500} | changes
        flags = (f"--{name} {value}" for name, value in options.items())
        print(*flags, file=self.emulator.stdin, flush=True)
        expect((answer := self._answer()) == "ok", answer)

    def drop(self, match: str, chain: str = "fault") -> None:
        for here, there in self.ends:
            here.rule(chain, f'oifname "to-{there.name}" {match} drop')

    def inject(self, fault: str) -> None:
        """Both kinds of throttling leave 5 % of the rate."""
        limit = self.mbit * 6250
        rules = {
            "loss": "meta l4proto udp numgen random mod 100 < 30",
            "policer": f"meta l4proto udp limit rate over {limit} bytes/second",
            "large-udp-dropped": "udp length > 1000",
            "udp-blocked": "meta l4proto udp",
            "cut": "",
        }
        options: dict[str, dict[str, object]] = {
            "none": {},
            "mtu": {"mtu": 1380},
            "delay": {"delay": f"{self.rtt_ms // 2 + 100}ms"},
            "shaper": {"rate": f"{self.mbit * 50}kbit", "queue": limit // 5},
        }
        if fault in rules:
            self.drop(rules[fault])
        else:
            self.configure(**options[fault])

    def repair(self) -> None:
        self.configure()
        for here, _ in self.ends:
            here.nft("flush chain ip test fault")

    def start_counting(self, match: str) -> None:
        for here, there in self.ends:
            here.nft("flush chain ip test count")
            here.rule("count", f'iifname "to-{there.name}" {match} counter')

    def counted(self) -> int:
        """The bytes that have arrived in both directions."""
        return sum(sum(here.counters()) for here, _ in self.ends)

    def connections(self) -> list[tuple[Site, Site, str]]:
        """Who can reach whom with which protocol, found with plain sockets."""
        attempts = [(here, there, name) for here, there in self.ends for name in PROTOCOLS]
        return [attempt for attempt in attempts if reaches(*attempt)]


def reaches(client: Site, server: Site, protocol: str) -> bool:
    with ExitStack() as sockets:
        hosts = [client.host(1), *map(server.host, server.gateways)]
        caller, *listeners = (
            sockets.enter_context(new_socket(host, PROTOCOLS[protocol])) for host in hosts
        )
        for listener in listeners:
            listener.bind(("", PORT))
            if protocol == "tcp":
                listener.listen()
        caller.setblocking(False)
        caller.connect_ex(server.advertised(1))
        if protocol == "udp":
            caller.send(bytes(1300))
        return bool(select.select(listeners, [], [], 0.5)[0])
