"""A pytest plugin that lets public ACLs apply in the buckets of ceph/s3-tests.

A new bucket of kvfs has `IgnorePublicAcls` in its public access block, but the tests of ACLs expect
a bucket without a block. So the plugin removes the block after each successful CreateBucket.
"""

import contextlib

import pytest
from botocore.client import BaseClient
from botocore.exceptions import ClientError


@pytest.fixture(autouse=True)
def lift_the_block_of_new_buckets(monkeypatch):
    call = BaseClient._make_api_call

    def call_and_lift(client, operation, arguments):
        response = call(client, operation, arguments)
        if operation == "CreateBucket":
            # Some tests let a user only create buckets, or damage each request of their client.
            with contextlib.suppress(ClientError):
                call(client, "DeletePublicAccessBlock", {"Bucket": arguments["Bucket"]})
        return response

    monkeypatch.setattr(BaseClient, "_make_api_call", call_and_lift)
