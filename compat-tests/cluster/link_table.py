"""The rows of the table of links and disks."""

from __future__ import annotations

import functools
import itertools
from collections.abc import Callable
from dataclasses import dataclass

from cluster import impairments
from cluster.link_cases import ACL_SETTINGS, CLIENT_PORTS, SLOW_SETTINGS, Trial, block_client_port, block_peer_port, catch_up, large_entry, loopback, slow
from harness.cluster import FULL_SPEED, Speed


@dataclass(frozen=True)
class Case:
    """A row of the table."""

    function: Callable[[Trial], None]
    speed: Speed = FULL_SPEED
    settings: tuple[str, ...] = ()
    has_firewall: bool = False
    has_tracer: bool = False
    has_disks: bool = False
    # A case that is not required is only reported.
    is_required: bool = True


def all_cases() -> dict[str, Case]:
    """Returns the cases by their names."""
    cases = {"loopback": Case(loopback)}
    for name, function, speed, settings in [
        ("100mbit", large_entry, Speed(mbit=100), ACL_SETTINGS),
        ("100mbit_catch_up", catch_up, Speed(mbit=100), ACL_SETTINGS),
        ("150ms_round_trip", slow, Speed(round_trip_ms=150), ()),
        ("300ms_syncs", slow, Speed(sync_ms=300), ()),
    ]:
        cases[name] = Case(function, speed, settings + SLOW_SETTINGS)
        cases[f"{name}_defaults"] = Case(function, speed, settings, is_required=False)
    for role, is_controller in (("controller", True), ("node", False)):
        for direction in ("in", "out", "both", *([] if is_controller else ["controller"])):
            cases[f"{role}_peer_{direction}"] = Case(functools.partial(block_peer_port, is_controller, direction), has_firewall=True)
        for api, port in CLIENT_PORTS.items():
            cases[f"{role}_{api}_in"] = Case(functools.partial(block_client_port, is_controller, port), has_firewall=True)
        cases[f"{role}_large_packets"] = Case(functools.partial(impairments.drop_large_packets, is_controller, False), has_firewall=True)
        cases[f"{role}_large_packets_in"] = Case(functools.partial(impairments.drop_large_packets, is_controller, True), has_firewall=True)
        cases[f"{role}_full_disk"] = Case(functools.partial(impairments.fill_disk, is_controller), has_disks=True)
        cases[f"{role}_slow_disk"] = Case(functools.partial(impairments.slow_down_disk, is_controller), has_tracer=True)
    for caller, target in itertools.permutations(range(3), 2):
        link = f"link_{impairments.ROLES[caller]}_to_{impairments.ROLES[target]}"
        cases[link] = Case(functools.partial(impairments.cut_link, caller, target), has_firewall=True)
        cases[f"{link}_large_packets"] = Case(functools.partial(impairments.narrow_link, caller, target), has_firewall=True)
    return cases


CASES = all_cases()
