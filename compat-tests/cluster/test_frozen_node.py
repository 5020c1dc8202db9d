"""Commands that ask all nodes respond although one of them stands still."""

from __future__ import annotations

import pytest

from harness.cluster import Cluster


@pytest.mark.long(target="test-cluster")
@pytest.mark.cluster(["cluster.session.timeout.ms=30000"])
def test_health_names_a_frozen_node_before_a_long_session_timeout_ends(cluster: Cluster) -> None:
    controller = cluster.controller()
    asked, frozen = cluster.others(controller)
    frozen.freeze()
    # The frozen voter now lacks an entry of the metadata log.
    controller.ctl("topic", "create", "t")
    assert f"{frozen.kafka} does not respond" in asked.ctl("cluster", "health").stdout
    assert f"node {frozen.number} counts as alive, but does not respond" in asked.ctl("cluster", "can-stop", str(asked.number)).stdout
