"""Gives MinIO and kvfs the same variables and rules for a real broker, and compares what a consumer gets."""

import json
import os

import real_brokers
from broker_load import wait_for_count
from minio_tools import InPlace, mc

KEYS = ["cat.jpg", "a.txt", "2026/a b+c%20&d.txt", "사진/고양이.jpg", *(f"many/{nth}" for nth in range(30))]

broker = real_brokers.start()


def messages_of(stream, program):
    """Returns the messages for a put and a delete of each key, by the name of the event and the key."""
    broker.create(stream)
    prefix = f"MINIO_NOTIFY_{broker.kind.upper()}"
    variables = {f"{prefix}_{name}_PRIMARY": value for name, value in broker.minio_variables(stream).items()}
    with InPlace(f"{stream}-data", program, **variables) as server:
        store = server.ready()
        store.s3.create_bucket(Bucket="photos")
        mc(store, f"event add s/photos arn:minio:sqs::PRIMARY:{broker.kind} --event put,delete")
        for key in KEYS:
            store.s3.put_object(Bucket="photos", Key=key, Body=b"cat", ContentType="image/jpeg", Metadata={"by": "ann"})
        # kvfs reads the content type and the metadata from the object, so it must still exist.
        wait_for_count(broker, stream, len(KEYS))
        for key in KEYS:
            store.s3.delete_object(Bucket="photos", Key=key)
        wait_for_count(broker, stream, 2 * len(KEYS))
    bodies = ((json.loads(message.body), message) for message in broker.read(stream))
    return {(body["EventName"], body["Key"]): message for body, message in bodies}


def fields(value, path=""):
    """Returns the values of a JSON document by their paths."""
    if not isinstance(value, dict):
        return {path: value}
    return {name: leaf for key, inner in value.items() for name, leaf in fields(inner, f"{path}.{key}").items()}


theirs, ours = messages_of("minio", os.environ["MINIO"]), messages_of("kvfs", None)
assert len(theirs) == 2 * len(KEYS) and theirs.keys() == ours.keys(), (theirs.keys(), ours.keys())
differing = {}
for name, message in theirs.items():
    assert message.envelope == ours[name].envelope, (name, message.envelope, ours[name].envelope)
    their_fields, our_fields = fields(message.record()), fields(ours[name].record())
    for path in their_fields.keys() | our_fields.keys():
        if their_fields.get(path) != our_fields.get(path):
            differing.setdefault(path[1:], (their_fields.get(path), our_fields.get(path)))
print(f"{len(theirs)} messages have the same envelope, such as {message.envelope}")
for path, (their_value, our_value) in sorted(differing.items()):
    print(f"{path} is {their_value!r} in MinIO, and {our_value!r} in kvfs")
