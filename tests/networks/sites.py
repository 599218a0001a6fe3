"""A site: a router with its NAT, one host per gateway and one for the application."""

import re
from dataclasses import dataclass

from system import inside, run

# How other sites reach the gateways.
REACHABLE = ["routed", "1:1 NAT", "port forwarding", "load balancer", "sticky load balancer"]
HIDDEN = ["firewall", "NAT", "symmetric NAT"]
LISTENERS = ["plain", "wildcard", "two interfaces"]
PORT = 7443
APPLICATION = 9
CHAINS = """table ip test {
    chain arriving { type nat hook prerouting priority -100; }
    chain leaving { type nat hook postrouting priority 100; }
    chain own { type filter hook input priority 0; iifname "to-*" drop; }
    chain firewall { type filter hook forward priority 0; }
    chain fault { type filter hook forward priority 1; }
    chain count { type filter hook forward priority 2; }
}"""


@dataclass(frozen=True)
class Site:
    name: str
    size: int = 1
    access: str = "routed"
    listener: str = "plain"

    def __str__(self) -> str:
        return f"{self.name}: {self.size} x {self.listener}, {self.access}"

    @property
    def number(self) -> int:
        return " abc".index(self.name)

    @property
    def gateways(self) -> range:
        return range(1, self.size + 1)

    @property
    def prefix(self) -> str:
        """What other sites have a route to."""
        is_routed = self.access in ("routed", "firewall")
        return f"10.{self.number}.0.0/16" if is_routed else f"{self.public(0)}/24"

    def host(self, index: int) -> str:
        return f"{self.name}{index}"

    def private(self, index: int) -> str:
        """A wildcard listener is reached at the host's secondary address."""
        return f"10.{self.number}.{index}.{3 if self.listener == 'wildcard' else 2}"

    def public(self, index: int) -> str:
        return f"198.18.{self.number}.{index}"

    def advertised(self, index: int) -> tuple[str, int]:
        if self.access == "1:1 NAT":
            return self.public(index), PORT
        if self.access == "port forwarding":
            return self.public(100), 30000 + index
        return (self.public(200) if "balancer" in self.access else self.private(index)), PORT

    def listen(self, index: int) -> list[str]:
        """With two interfaces, the first leads nowhere."""
        special = {"wildcard": ["0.0.0.0"], "two interfaces": ["172.16.0.1", self.private(index)]}
        return special.get(self.listener, [self.private(index)])

    def nft(self, command: str) -> str:
        with inside(self.name):
            return run("nft -f -", command)

    def rule(self, chain: str, rule: str) -> None:
        self.nft(f"add rule ip test {chain} {rule}")

    def counters(self) -> list[int]:
        """The bytes that each rule of the chain `count` has matched."""
        return [int(it) for it in re.findall(r"bytes (\d+)", self.nft("list chain ip test count"))]

    def create(self) -> None:
        run(f"ip netns add {self.name}")
        with inside(self.name), open("/proc/sys/net/ipv4/ip_forward", "w") as forwarding:
            forwarding.write("1")
        run(f"ip -n {self.name} -b -", f"link set lo up\naddress add {self.public(254)}/24 dev lo")
        self.nft(CHAINS)
        self.rule("firewall", "ip saddr 172.16.0.1 drop")
        for index in [*self.gateways, APPLICATION]:
            self.create_host(index)
        self._translate()

    def create_host(self, index: int) -> None:
        host = self.host(index)
        subnet = f"10.{self.number}.{index}"
        run(f"ip netns add {host}")
        router = f"""link add name lan-{host} up type veth peer name eth netns {host}
            address add {subnet}.1/24 dev lan-{host}"""
        run(f"ip -n {self.name} -b -", router)
        # without segmentation offload, so that rules see single packets
        own = f"""link set lo up
            link set eth gso_max_segs 1 up
            address add 172.16.0.1/32 dev lo
            address add {subnet}.2/24 dev eth
            address add {subnet}.3/24 dev eth
            route add default via {subnet}.1"""
        run(f"ip -n {host} -b -", own)

    def _translate(self) -> None:
        if self.access == "firewall":
            self.rule("firewall", 'iifname "to-*" ct state new drop')
        for index in self.gateways if self.access in ("1:1 NAT", "port forwarding") else []:
            address, port = self.advertised(index)
            match = f"ip daddr {address} meta l4proto {{ tcp, udp }} th dport {port}"
            self.rule("arriving", f"{match} dnat to {self.private(index)}:{PORT}")
            subnet = f"10.{self.number}.{index}.0/24"
            self.rule("leaving", f'oifname "to-*" ip saddr {subnet} snat to {address}')
        if "balancer" in self.access:
            backends = ", ".join(f"{index - 1} : {self.private(index)}" for index in self.gateways)
            choice = "jhash ip saddr" if "sticky" in self.access else "numgen random"
            backend = f"{choice} mod {self.size} map {{ {backends} }}"
            self.rule("arriving", f"ip daddr {self.public(200)} dnat to {backend}")
        if self.access not in ("routed", "firewall"):
            ports = "fully-random" if self.access == "symmetric NAT" else ""
            self.rule("leaving", f'oifname "to-*" snat to {self.public(100)} {ports}')
