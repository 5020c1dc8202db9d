"""Clients of a node that cannot reach the other nodes."""

import re
from contextlib import closing

import pytest

from harness.clients import create_topic, send_all
from harness.cluster import Cluster
from harness.wire.connection import Closed, Connection


@pytest.mark.slow
@pytest.mark.cluster(cuttable=True)
def test_cancels_and_new_producers_do_not_wait_forever(cluster: Cluster, name: str) -> None:
    create_topic(cluster.bootstrap, name)
    send_all(cluster.bootstrap, name, [b"later"], headers={"chronos-deliver-after": "1d"})
    leader = cluster.leader(name)
    cluster.isolate(leader)
    cancel = leader.ctl("schedule", "cancel", "-t", name, "--all")
    # On a busy machine, the lease can end before the call arrives.
    assert cancel.returncode and re.search("is not committed|is cut off", cancel.stderr), cancel.stderr
    host, port = leader.kafka.split(":")
    # After an error code, librdkafka would ask the same node again.
    with closing(Connection(host, int(port))) as connection, pytest.raises(Closed):
        connection.ask("InitProducerId", 5, {"TransactionalId": None, "TransactionTimeoutMs": 0, "ProducerId": -1, "ProducerEpoch": -1})
