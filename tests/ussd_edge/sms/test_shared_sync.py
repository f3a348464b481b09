"""Messages that reach the file gateway together share a sync, and its result."""

import asyncio
from unittest.mock import patch

import pytest

from ussd_edge.sms.gateways.file_sink import FileSink, newest_for
from ussd_edge.sms.interface import Sms, SmsFailedError


@pytest.mark.parametrize(("error", "result"), [(None, type(None)), (OSError(5, "Input/output error"), SmsFailedError)])
async def test_no_message_counts_as_sent_unless_the_one_sync_succeeds(tmp_path, error, result):
    sink = FileSink(tmp_path / "sms")
    with patch("os.fsync", side_effect=error) as sync:
        sends = (sink.send(Sms(f"1.{one}.payer", "254712000001", "Paid", 1)) for one in (1, 2, 3, 3))
        assert [*map(type, await asyncio.gather(*sends, return_exceptions=True))] == [result] * 4
    assert (sync.call_count, len(newest_for(tmp_path / "sms", "254712000001"))) == (1, 3)
    await sink.close()
