"""Computes the times of ten cron rules during 2027 in each zone, with Python's zoneinfo.

Prints the release of the zone data, and then a line for each zone and rule: the zone, the rule, and the times in epoch seconds, with | between them.
"""

import zoneinfo
from collections.abc import Callable, Iterable
from datetime import UTC, date, datetime, timedelta

import tzdata

START, END = (int(datetime(year, 1, 1, tzinfo=UTC).timestamp()) for year in (2027, 2028))
DAYS = [date(2026, 12, 30) + timedelta(days) for days in range(369)]
SATURDAY, SUNDAY = 5, 6
# The minutes, the hours and the days of each rule.
RULES: dict[str, tuple[Iterable[int], Iterable[int], Callable[[date], bool]]] = {
    "0 9 * * MON-FRI": ([0], [9], lambda day: day.weekday() < SATURDAY),
    "30 2 * * *": ([30], [2], lambda _: True),
    "0 0 * * *": ([0], [0], lambda _: True),
    "30 23 * * THU,SAT": ([30], [23], lambda day: day.weekday() in (3, SATURDAY)),
    "15 1-3 * * SUN": ([15], [1, 2, 3], lambda day: day.weekday() == SUNDAY),
    "0 2,3 * * SAT,SUN": ([0], [2, 3], lambda day: day.weekday() >= SATURDAY),
    "*/30 0-3 * * SUN": ([0, 30], range(4), lambda day: day.weekday() == SUNDAY),
    "0 */6 * * FRI": ([0], range(0, 24, 6), lambda day: day.weekday() == 4),
    "45 2 * * SUN#1": ([45], [2], lambda day: day.weekday() == SUNDAY and day.day <= 7),
    "0 12 L * *": ([0], [12], lambda day: (day + timedelta(1)).day == 1),
}


def instants(local: datetime, is_fixed: bool) -> list[int]:
    """Returns when a rule runs for a local time, which the clocks may skip or repeat."""
    first, second = int(local.timestamp()), int(local.replace(fold=1).timestamp())
    if first <= second:
        return [first] if is_fixed else [first, second]
    if not is_fixed:
        return []
    after_gap = datetime.fromtimestamp(first, local.tzinfo).utcoffset()
    return [next(at for at in range(second, first + 1, 60) if datetime.fromtimestamp(at, local.tzinfo).utcoffset() == after_gap)]


def main() -> None:
    """Prints all lines."""
    # The files of the host may be of another release.
    zoneinfo.reset_tzpath([])
    print(tzdata.IANA_VERSION)
    days_of = {rule: [day for day in DAYS if has_day(day)] for rule, (_, _, has_day) in RULES.items()}
    for name in sorted(zoneinfo.available_timezones()):
        zone = zoneinfo.ZoneInfo(name)
        for rule, (minutes, hours, _) in RULES.items():
            local = (datetime(day.year, day.month, day.day, hour, minute, tzinfo=zone) for day in days_of[rule] for hour in hours for minute in minutes)
            times = sorted({at for time in local for at in instants(time, "/" not in rule) if START <= at < END})
            print(name, rule, " ".join(map(str, times)), sep="|")


main()
