"""Runs in a pod. `DATABASE PREFIX` writes keys forever, and `DATABASE` prints the stored ones."""

import importlib
import itertools
import json
import sys
import time
from base64 import b64decode, b64encode
from collections.abc import Iterator
from typing import Any
from urllib.request import urlopen

ZONE = "data.svc.clusterset.local"


class EtcdClient:
    def call(self, method: str, **fields: str) -> Any:
        body = {name: b64encode(value.encode()).decode() for name, value in fields.items()}
        with urlopen(f"http://etcd.{ZONE}:2379/v3/kv/{method}", json.dumps(body).encode(), 5) as it:
            return json.load(it)

    def write(self, key: str) -> bool:
        try:
            return "header" in self.call("put", key=key, value=key)
        except OSError:
            return False

    def read(self) -> Iterator[str]:
        for entry in self.call("range", key="a", range_end="z")["kvs"]:
            yield b64decode(entry["value"]).decode()


class KafkaClient:
    def __init__(self) -> None:
        self.library = importlib.import_module("confluent_kafka")
        self.servers = {"bootstrap.servers": f"kafka.{ZONE}:9092"}
        timeouts = {"message.timeout.ms": 5000, "topic.metadata.refresh.interval.ms": 5000}
        self.producer = self.library.Producer({**self.servers, **timeouts, "acks": "all"})

    def write(self, key: str) -> bool:
        errors: list[object] = []
        self.producer.produce("keys", key, on_delivery=lambda error, _: errors.append(error))
        self.producer.flush(10)
        # comparing a KafkaError with `==` raises
        return len(errors) == 1 and errors[0] is None

    def read(self) -> Iterator[str]:
        settings = {"group.id": "test", "enable.auto.commit": False}
        consumer = self.library.Consumer({**self.servers, **settings})
        partition = self.library.TopicPartition("keys", 0, 0)
        # the writers continue, so the partition has no end
        _, count = consumer.get_watermark_offsets(partition)
        consumer.assign([partition])
        for _ in range(count):
            yield consumer.poll().value().decode()


class MongoClient:
    def __init__(self) -> None:
        self.library = importlib.import_module("pymongo")
        url = f"mongodb+srv://mongodb.{ZONE}/?tls=false&replicaSet=rs&w=majority&timeoutMS=10000"
        self.keys = self.library.MongoClient(url).test.keys

    def write(self, key: str) -> bool:
        try:
            return bool(self.keys.insert_one({"_id": key}).acknowledged)
        except self.library.errors.PyMongoError:
            return False

    def read(self) -> Iterator[str]:
        return (document["_id"] for document in self.keys.find())


CLIENTS: dict[str, type[EtcdClient | KafkaClient | MongoClient]] = {
    "etcd": EtcdClient,
    "kafka": KafkaClient,
    "mongodb": MongoClient,
}


def main(database: str, prefix: str = "") -> None:
    client = CLIENTS[database]()
    if not prefix:
        print(*client.read())
        return
    for number in itertools.count(time.time_ns()):
        key = f"{prefix}-{number}"
        sys.stdout.write(f"{'acknowledged' if client.write(key) else 'failed'} {key}\n")
        time.sleep(0.2)


main(*sys.argv[1:])
