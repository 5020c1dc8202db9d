"""The APIs of features that ChronosDB does not have. They are refused as by a Kafka that has the feature turned off."""

from __future__ import annotations

import time
from collections.abc import Callable

from oracle.cases import add, case, simple, spoiled
from oracle.cases.security_helpers import Body, codes, user
from oracle.talk import Stop, Talk

UNSUPPORTED_VERSION = 35
SOME_ID = "0123456789abcdef0123456789abcdef"
VOTER: Body = {"ClusterId": None, "VoterId": 77, "VoterDirectoryId": SOME_ID}
NEW_VOTER: Body = {**VOTER, "TimeoutMs": 5000, "Listeners": [{"Name": "CONTROLLER", "Host": "127.0.0.1", "Port": 1}]}
SHARE_STATE: Body = {"GroupId": "g", "Topics": [{"TopicId": SOME_ID, "Partitions": [{"Partition": 1}, {"Partition": 2}]}]}

for action in ("Create", "Renew", "Expire", "Describe"):
    simple(f"{action}DelegationToken", "without-a-login", lambda _: {})
simple("UnregisterBroker", "unknown-broker", lambda _: {"BrokerId": 77})
for name, voter in (("AddRaftVoter", NEW_VOTER), ("RemoveRaftVoter", VOTER)):
    simple(name, "static-voters", lambda _, v=voter: v)
    simple(name, "another-cluster", lambda _, v=voter: {**v, "ClusterId": "another"})
spoiled("AddRaftVoter", lambda _: NEW_VOTER)
for action in ("Initialize{}", "Read{}", "Write{}", "Delete{}", "Read{}Summary"):
    simple(action.format("ShareGroupState"), "no-topics", lambda _: {"GroupId": "g"})


@case("CreateDelegationToken", (3, 3), secure=True)
def for_another_owner(t: Talk) -> None:
    """Needs a right for that user."""
    user(t).ask({"OwnerPrincipalType": "User", "OwnerPrincipalName": "another"})


@case("CreateDelegationToken", secure=True)
def renewer_that_is_no_user(t: Talk) -> None:
    """Has an error of its own."""
    user(t).ask({"Renewers": [{"PrincipalType": "Group", "PrincipalName": "another"}]})


@case("WriteShareGroupState", secure=True)
def with_batches(t: Talk) -> None:
    """The partition behind the batches is found."""
    partitions = [{"Partition": 1, "StateBatches": [{"LastOffset": 5}, {"FirstOffset": 6, "LastOffset": 9}]}, {"Partition": 2}]
    user(t).ask({"GroupId": "g", "Topics": [{"TopicId": SOME_ID, "Partitions": partitions}]})


def without_streams_groups(body: Body) -> Callable[[Talk], None]:
    """Returns a case that turns streams groups off, and sends a request as a user without rights. ChronosDB refuses the change."""
    def run(t: Talk) -> None:
        t.setup("UpdateFeatures", {"FeatureUpdates": [{"Feature": "streams.version", "MaxVersionLevel": 0, "UpgradeType": 2}]})
        deadline = time.monotonic() + 30
        while codes(t.setup("StreamsGroupDescribe", {"GroupIds": ["g"]})) != {UNSUPPORTED_VERSION}:
            if time.monotonic() > deadline:
                raise Stop("streams groups are still on")
            time.sleep(0.05)
        user(t).ask(body)
    return run


add("StreamsGroupHeartbeat", "turned-off", without_streams_groups({"GroupId": "g", "MemberId": "m"}), secure=True)
add("StreamsGroupDescribe", "turned-off", without_streams_groups({"GroupIds": ["g", "", "h"]}), secure=True)
