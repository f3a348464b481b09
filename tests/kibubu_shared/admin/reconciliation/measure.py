"""`python -m tests.kibubu_shared.admin.reconciliation.measure LINES` times the matching of a generated CSV statement.

Our entries are generated too, so the time that a node needs to list them is not included.
"""

import random
import resource
import sys
import time
from datetime import date

from kibubu.rails.v1 import reconciliation_pb2 as pb

from kibubu_client.country_clock import HOME
from kibubu_shared.admin.reconciliation.matching import reconcile
from kibubu_shared.admin.reconciliation.statement import read_statement
from tests.cluster.scripted import ScriptedCaller

PAGE_ENTRIES = 2_000  # The first of each page has another amount on the statement.


def generate(count):
    chance, start_ns, pages = random.Random(1), HOME.start_ns(date(2027, 3, 1)), []
    data = bytearray(b"date,payment_id,reference,direction,amount,currency,status,party\n")
    for first in range(0, count, PAGE_ENTRIES):
        page = pb.ListPartnerEntriesResponse(next_page_token="more" * (first + PAGE_ENTRIES < count))
        for at in range(first, min(count, first + PAGE_ENTRIES)):
            one = page.entries.add(
                time_ns=start_ns + at * 30 * 86_400 * 10**9 // count, payment_id=chance.randbytes(16).hex(),
                reference=f"T{at:012}", amount_minor=chance.randrange(500, 10**7),
            )  # fmt: skip
            when, amount = HOME.local(one.time_ns).isoformat(), (one.amount_minor + (at == first)) / 100
            data += f"{when},{one.payment_id},{one.reference},out,{amount:.2f},KES,success,2547{at:08}\n".encode()
        pages.append(page.SerializeToString())
    return bytes(data), pages


def measure(count):
    data, pages = generate(count)
    caller = ScriptedCaller(
        ListPartnerEntries=map(pb.ListPartnerEntriesResponse.FromString, pages), RecordStatement=None,
        ListDifferences=pb.ListDifferencesResponse(), ListReconciledDays=pb.ListReconciledDaysResponse(),
    )  # fmt: skip
    began_s = time.process_time()
    lines = read_statement(data, "month.csv", "KES")
    read_s = time.process_time()
    assert reconcile(caller, "hub", "KES", lines, "month.csv").matched == count - len(pages)
    return (
        f"{count:,} lines, {len(data) >> 20} MiB: reading {read_s - began_s:.1f} CPU s, matching "
        f"{time.process_time() - read_s:.1f} CPU s, peak {resource.getrusage(resource.RUSAGE_SELF).ru_maxrss >> 10} MiB"
    )


if __name__ == "__main__":
    print(measure(int(sys.argv[1])))
