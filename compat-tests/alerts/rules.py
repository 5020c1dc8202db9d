"""Reads the shipped rules, and shortens them for tests. Names of alerts are written without `Chronos`."""

import re

from harness.environment import REPOSITORY

TEXT = (REPOSITORY / "deploy/alerts.yml").read_text()
RULES: dict[str, str] = dict(re.findall(r"- alert: Chronos(\w+)\n((?: {8}.*\n)+)", TEXT))
MINUTES = {"m": 1, "h": 60, "d": 1440}
FOR_MAX_S = 5
SHORTENING = f"Each minute of a range, an offset or a `for` is a second here, and no `for` is longer than {FOR_MAX_S} s."
# All other changes of the rules.
LOWERED = {
    "DiskFillsUp": {"4 * 3600": "4 * 60"},
    "HeldRecordsCannotFire": {"< 600": "< 10"},
    "MessageIdsStayInMemory": {"> 1e6": "> 1e3"},
    "PendingGrows": {"24 * 3600": "24 * 60", "> 100e6": "> 100e3"},
    "PendingPinsDisk": {"> 10e9": "> 1e6"},
    "ReplicaRepaired": {"< 3600": "< 60"},
    "ShareGroupLosesRecords": {"< 3600": "< 60"},
    "ShareGroupStalls": {"> 3600": "> 20"},
}
WITHOUT_FAULT = {"TaskFailed": "only a panic fails a task, and each panic is a bug"}
# Alerts that cover a reason of the health check by another metric. Their faults must cause that reason, too.
COVERS = {
    "DeadLettersWait": "DEAD_LETTERS_WAIT",
    "DiskLow": "DISK_LOW",
    "DiskNearlyFull": "DISK_LOW",
    "ForwardWaits": "FORWARD_JOB_WAITS",
    "HeldRecordsOverdue": "OVERDUE",
    "JobDeadLetters": "JOB_DEAD_LETTERS",
    "LogDamaged": "DAMAGED",
    "PartitionLeaderless": "PARTITION_OFFLINE",
    "PartitionOffline": "PARTITION_OFFLINE",
    "PullWaits": "PULL_JOB_WAITS",
    "RaftNoLeader": "NO_LEADER",
    "ReplayJobFailed": "REPLAY_JOB_FAILED",
    "RetentionHeldBack": "RETENTION_HELD_BACK",
    "ShareGroupFull": "SHARE_GROUP_FULL",
}


def shortened() -> str:
    """Returns the file of rules with SHORTENING and LOWERED applied."""
    text = TEXT
    for name, changes in LOWERED.items():
        rule = RULES[name]
        for shipped, lowered in changes.items():
            assert rule.count(shipped) == 1, f"{name} must have `{shipped}` once"
            rule = rule.replace(shipped, lowered)
        text = text.replace(RULES[name], rule)

    def shorten(match: re.Match[str]) -> str:
        seconds = int(match[2]) * MINUTES[match[3]]
        return f"{match[1]}{min(seconds, FOR_MAX_S) if match[1] == 'for: ' else seconds}s"

    return re.sub(r"(\[|offset |for: )(\d+)([mhd])\b", shorten, text)
