"""Generates orders as an API would return them: compact JSON, one per line, no two alike."""

import json
import random
import uuid
from datetime import UTC, datetime, timedelta

NAMES = ("ana", "ben", "chen", "dara", "emil", "fatima", "goran", "hana", "ivan", "julia", "kofi")
CITIES = ("Austin", "Boston", "Chicago", "Denver", "Miami", "Phoenix", "Portland", "Seattle")
COLORS = ("black", "blue", "green", "grey", "red", "silver", "white")
PRODUCTS = ("backpack", "cable", "chair", "desk lamp", "jacket", "kettle", "keyboard", "monitor")


def generate(size: int, seed: int) -> bytes:
    """At least `size` bytes."""
    source, data = random.Random(seed), bytearray()
    created = datetime(2026, 1, 1, tzinfo=UTC)
    while len(data) < size:
        created += timedelta(seconds=source.expovariate(1))
        data += json.dumps(_order(source, created), separators=(",", ":")).encode() + b"\n"
    return bytes(data)


def _order(source: random.Random, created: datetime) -> dict[str, object]:
    return {
        "id": str(uuid.UUID(int=source.getrandbits(128), version=4)),
        "created_at": created.isoformat(timespec="milliseconds"),
        "status": source.choice(("pending", "paid", "shipped", "delivered", "cancelled")),
        "customer": {
            "id": source.randrange(10**7),
            "email": f"{source.choice(NAMES)}{source.randrange(10**4)}@example.com",
        },
        "shipping": {"city": source.choice(CITIES), "postal_code": f"{source.randrange(10**5):05}"},
        "currency": "USD",
        "items": [
            {
                "sku": f"SKU-{source.randrange(10**5):05}",
                "name": f"{source.choice(COLORS)} {source.choice(PRODUCTS)}",
                "quantity": source.randint(1, 5),
                "unit_price": round(source.lognormvariate(3, 1), 2),
            }
            for _ in range(source.randint(1, 5))
        ],
    }
