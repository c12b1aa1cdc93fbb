"""Computes which servers may get a request. This still holds where the programs break a tie differently."""
import math
from collections import Counter

from framework import Case

from .history_cases import HASHES
from .stage import Row


def eligible_addresses(case: Case, rows: list[Row], held: Counter) -> set[str]:
    def load(row: Row) -> int:
        requests = held[row["srv_addr"]]
        return (requests + 1) * 256 // int(row["srv_uweight"]) if requests else 0

    usable = usable_rows(case, rows)
    rows = [row for row in usable if not is_full(case, row, held)]

    if "balance leastconn" in case["settings"]:
        rows = [row for row in rows if load(row) == min(map(load, rows))]
    # The factor does not bind a request without a key, or one that avoids a full server.
    if "hash-balance-factor 150" in case["settings"] and "url_param" not in algorithm(case) and rows == usable:
        rows = within_factor(rows, held, 1.5)
    return {row["srv_addr"] for row in rows}


def may_refuse(case: Case, rows: list[Row], held: Counter) -> bool:
    """Returns whether a request may find no server, or wait for a full one."""
    full = [is_full(case, row, held) for row in usable_rows(case, rows)]
    waits_for_one = algorithm(case) in HASHES and "hash-preserve-affinity maxconn" not in case["settings"]
    return all(full) or (waits_for_one and any(full))


def usable_rows(case: Case, rows: list[Row]) -> list[Row]:
    # The bit 4 only records that the configuration has `disabled`.
    rows = [row for row in rows if row["srv_op_state"] == "2" and row["srv_admin_state"] in ("0", "4")]
    rows = [row for row in rows if row["srv_uweight"] != "0"]
    backups = rows if "option allbackups" in case["settings"] else rows[:1]
    return [row for row in rows if not has_option(case, row, "backup")] or backups


def within_factor(rows: list[Row], held: Counter, factor: float) -> list[Row]:
    requests = sum(held[row["srv_addr"]] for row in rows) + 1
    slots = math.ceil(requests * factor)
    total_weight = sum(int(row["srv_uweight"]) for row in rows)
    return [row for row in rows if held[row["srv_addr"]] * total_weight < slots * int(row["srv_uweight"])]


def algorithm(case: Case) -> str:
    return next(setting.removeprefix("balance ") for setting in case["settings"] if setting.startswith("balance "))


def is_full(case: Case, row: Row, held: Counter) -> bool:
    return has_option(case, row, "maxconn 2") and held[row["srv_addr"]] >= 2


def has_option(case: Case, row: Row, option: str) -> bool:
    return any(f" {row['srv_name']} " in one["line"] and option in one["options"] for one in case["servers"])
