"""Defines the benchmark workloads: the full table with targets, a quick selection, and the grid."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

BATCHES = (1, 10, 100, 1_000, 8_000)
CLIENTS = (1, 8, 64)
JOINED_BATCH_MAX = 1_000  # Batches up to this size share an RPC with other callers.
SIZE_SHARE_MIN = 0.9  # The target for a large ledger, as a share of an empty ledger's speed.
WARM_UP_S = 1.0
ACCOUNTS = 10_000
CUSTOMERS = 20_000
REPLICAS = 3
SYNCED_REPLICAS = REPLICAS // 2 + 1  # Replicas that sync before an acknowledgement.
RATE_SHARE = 0.7  # An open-loop workload runs at this share of its best rate.
P99_CALLS_MIN = 1_000  # With fewer calls in a repeat, p99 is just one of the worst few.
SESSIONS = 500  # Concurrent USSD sessions.
RECEIVERS = 4  # businesses, each with a server for its callbacks
THINK_S = 0.5  # People take about three seconds, so this simulates six times as many sessions.
PEER_TIMES_MIN = 3  # The target, as a multiple of TigerBeetle's speed.
SALARIES = 100_000  # the largest batch
BESIDE_PER_SECOND = 1_000  # Open-loop ordinary payments while the salaries are paid.

TRANSFERS, PAYMENTS, UNARY, USSD, BULK = "transfers", "payments", "unary", "ussd", "bulk"
API_JOURNEYS, API_CALLBACKS = "api journeys", "api callbacks"
API_REQUESTS, API_TIMETABLE = "api requests", "api timetable"
USSD_SESSIONS = "sessions"  # whole USSD sessions that end in a payment
API_ROWS = API_JOURNEYS, API_CALLBACKS, API_REQUESTS, API_TIMETABLE


@dataclass(frozen=True, slots=True)
class Target:
    """The figures that a workload should reach. None means no target."""

    per_second: float | None = None
    cpu_us_each: float | None = None
    p50_ms: float | None = None
    p99_ms: float | None = None
    p99_times: float | None = None  # The payments' p99 during a batch, divided by their p99 without it.


@dataclass(frozen=True, slots=True)
class Workload:
    what: str  # sessions | transfers | payments | unary (a call each, from Node.js) | ussd (screens) | bulk | API_ROWS
    batch: int
    clients: int  # Concurrent calls or phones.
    fraud_in_path: bool = False
    target: Target = Target()
    stored: int = 0  # The approximate number of preloaded transfers.
    think_s: float = 0.0  # The mean time that a user takes to read a screen and type.
    accounts: int = 0  # 0 means the default number.
    rate_share: float = 0.0  # Open-loop at this share of the best rate; 0 means closed-loop.
    of_town: bool = False  # Use the simulated population's payments (population.py).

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


@dataclass(frozen=True, slots=True)
class Size:
    """The ledger sizes to benchmark: the number of accounts, and each number of stored transfers."""

    accounts: int = ACCOUNTS
    stored: tuple[int, ...] = (0,)
    customers: int = CUSTOMERS


@dataclass(frozen=True, slots=True)
class Timing:
    seconds: float  # The length of one repeat.
    repeats: int
    warm_up_s: float = WARM_UP_S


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
    # Without think time the phones queue: 500 phones wait 62 ms at 8,000 screens a second, however fast each is.
    Workload(USSD, 1, SESSIONS, fraud_in_path=True, target=Target(per_second=8_000, p99_ms=60)),
    Workload(BULK, SALARIES, 256, target=Target(per_second=20_000, p99_times=2)),
    # The simulated population runs late, because its held payments stay in the ledger for a day.
    Workload(PAYMENTS, 1, 256, fraud_in_path=True, target=Target(per_second=30_000), of_town=True),
    Workload(TRANSFERS, 1_000, 4, fraud_in_path=True, target=Target(per_second=130_000), of_town=True),
    Workload(API_JOURNEYS, 1, 512, fraud_in_path=True, target=Target(per_second=1_500)),
    # Requests to pay run last: nobody answers them, so the leader expires them all five minutes later.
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
    """Return the workloads whose name contains any of the texts, or all if none is given.

    Raises ValueError for a text that matches no workload.
    """
    for text in only:
        if not any(text in setting.name for setting in table):
            raise ValueError(f"--only {text!r}: no setting has this in its name")
    return [setting for setting in table if not only or any(text in setting.name for text in only)]
