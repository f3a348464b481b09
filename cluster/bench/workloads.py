"""What is measured: each row of the table with what it should reach, a quick choice of them, and the whole grid."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

BATCHES = (1, 10, 100, 1_000, 8_000)
CLIENTS = (1, 8, 64)
JOINED_BATCH_MAX = 1_000  # at most so many in one call of a caller are joined with those of others
SIZE_SHARE_MIN = 0.9  # of the empty ledger's speed, when it is large
ACCOUNTS = 10_000
CUSTOMERS = 20_000
REPLICAS = 3
SYNCED_REPLICAS = REPLICAS // 2 + 1  # before an acknowledgement
RATE_SHARE = 0.7  # of its best rate, at which a row with a timetable is measured
P99_CALLS_MIN = 1_000  # in a repeat; of fewer calls p99 is one of the worst few
SESSIONS = 500  # at the edge at the same time
RECEIVERS = 4  # businesses, each with a server for its callbacks
THINK_S = 0.5  # people take about three seconds, so this is the load of six times as many sessions
PEER_TIMES_MIN = 3  # of TigerBeetle's speed, at each batch
SALARIES = 100_000  # the largest batch
BESIDE_PER_SECOND = 1_000  # ordinary payments, by a timetable, while the salaries are paid

TRANSFERS, PAYMENTS, UNARY, USSD, BULK = "transfers", "payments", "unary", "ussd", "bulk"
API_JOURNEYS, API_CALLBACKS = "api journeys", "api callbacks"
API_REQUESTS, API_TIMETABLE = "api requests", "api timetable"
USSD_SESSIONS = "sessions"  # whole USSD sessions that end in a payment
API_ROWS = API_JOURNEYS, API_CALLBACKS, API_REQUESTS, API_TIMETABLE


@dataclass(frozen=True, slots=True)
class Target:
    """What a row should reach; None = nothing is asked."""

    per_second: float | None = None
    cpu_us_each: float | None = None
    p50_ms: float | None = None
    p99_ms: float | None = None
    p99_times: float | None = None  # of the payments beside a batch, against their p99 without it


@dataclass(frozen=True, slots=True)
class Workload:
    what: str  # sessions | transfers | payments | unary (a call each, from Node.js) | ussd (screens) | bulk | API_ROWS
    batch: int
    clients: int  # calls, or phones, at work at the same time
    fraud_in_path: bool = False
    target: Target = Target()
    stored: int = 0  # transfers that the ledger held before, in round numbers
    think_s: float = 0.0  # what a phone's owner takes to read a screen and type, on average
    accounts: int = 0  # 0 = as many as an empty ledger has
    rate_share: float = 0.0  # of the best rate, as an open loop (arrival_schedule.py); 0 is a closed loop
    of_town: bool = False  # pairs and amounts are those of the simulated town (population.py)

    @property
    def name(self) -> str:
        unusual = {(TRANSFERS, True): " fraud on", (PAYMENTS, False): " fraud off"}
        fraud = unusual.get((self.what, self.fraud_in_path), "")
        stored = f" stored {self.stored:,}" if self.stored else ""
        think = f" thinking {self.think_s:g} s" if self.think_s else ""
        accounts = f" accounts {self.accounts:,}" if self.accounts else ""
        schedule = " timetable" if self.rate_share and self.what != API_TIMETABLE else ""
        what = f"{self.what} of the town" if self.of_town else self.what
        return f"{what} batch {self.batch:,} clients {self.clients:,}{schedule}{think}{fraud}{accounts}{stored}"


TABLE = (
    Workload(USSD_SESSIONS, 1, 256, fraud_in_path=True, target=Target(per_second=4_000)),
    Workload(TRANSFERS, 8_000, 4, target=Target(per_second=400_000, cpu_us_each=4.5)),
    Workload(TRANSFERS, 8_000, 4, fraud_in_path=True, target=Target(per_second=200_000, cpu_us_each=8)),
    Workload(TRANSFERS, 1_000, 4, target=Target(per_second=250_000)),
    Workload(TRANSFERS, 1_000, 4, fraud_in_path=True, target=Target(per_second=130_000)),
    Workload(TRANSFERS, 100, 8, target=Target(per_second=120_000)),
    Workload(TRANSFERS, 10, 32, target=Target(per_second=60_000)),
    Workload(TRANSFERS, 1, 64, target=Target(per_second=25_000)),
    Workload(TRANSFERS, 1, 1, target=Target(p50_ms=1.5)),
    Workload(PAYMENTS, 1, 256, fraud_in_path=True, target=Target(per_second=30_000, cpu_us_each=45)),
    Workload(PAYMENTS, 1, 256, fraud_in_path=True, target=Target(p99_ms=50), rate_share=RATE_SHARE),
    Workload(PAYMENTS, 1, 1, fraud_in_path=True, target=Target(p50_ms=1.2)),
    Workload(UNARY, 1, 64, target=Target(per_second=6_000)),
    Workload(USSD, 1, 64, fraud_in_path=True, target=Target(per_second=8_000)),
    Workload(USSD, 1, 64, fraud_in_path=True, target=Target(p99_ms=100), rate_share=RATE_SHARE),
    Workload(USSD, 1, SESSIONS, fraud_in_path=True, target=Target(p99_ms=100), think_s=THINK_S),
    # Whoever never thinks is served in turn: 500 phones wait 62 ms at 8,000 screens a second, however short each is.
    Workload(USSD, 1, SESSIONS, fraud_in_path=True, target=Target(per_second=8_000, p99_ms=60)),
    Workload(BULK, SALARIES, 256, target=Target(per_second=20_000, p99_times=2)),
    # The town comes late: what the model holds of it waits in the ledger for a day.
    Workload(PAYMENTS, 1, 256, fraud_in_path=True, target=Target(per_second=30_000), of_town=True),
    Workload(TRANSFERS, 1_000, 4, fraud_in_path=True, target=Target(per_second=130_000), of_town=True),
    Workload(API_JOURNEYS, 1, 512, fraud_in_path=True, target=Target(per_second=1_500)),
    # Requests to pay come last: nobody answers them, so the leader ends them all five minutes later.
    Workload(API_CALLBACKS, 1, RECEIVERS, target=Target(per_second=2_000)),
    Workload(API_REQUESTS, 1, 256, target=Target(per_second=3_000)),
    Workload(API_TIMETABLE, 1, 256, target=Target(p99_ms=100), rate_share=0.5),
)
QUICK = tuple(one for one in TABLE if one.what not in (UNARY, BULK, *API_ROWS) and one.batch != 100 and not one.of_town)
GRID = (
    *(Workload(TRANSFERS, batch, clients) for batch in BATCHES for clients in CLIENTS),
    Workload(PAYMENTS, 1, 64, fraud_in_path=True),
)


def named(table: Sequence[Workload], only: Sequence[str]) -> list[Workload]:
    """Those whose name contains one of the texts; all, where there is none. Raises ValueError for a text that no name
    contains."""
    for text in only:
        if not any(text in setting.name for setting in table):
            raise ValueError(f"--only {text!r}: no setting has this in its name")
    return [setting for setting in table if not only or any(text in setting.name for text in only)]
