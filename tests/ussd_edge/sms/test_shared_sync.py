"""Messages that reach the file gateway together share a sync, and its result."""

from unittest.mock import patch

import pytest

from ussd_edge.sms.gateways.file_sink import FileSink, newest_for
from ussd_edge.sms.interface import Sms, SmsFailedError


async def test_no_message_counts_as_sent_unless_the_one_sync_succeeds(tmp_path):
    sink, texts = FileSink(tmp_path / "sms"), [Sms(f"1.{one}.payer", "254712000001", "Paid", 1) for one in (1, 2, 3, 3)]
    with patch("os.fsync", side_effect=[OSError(5, "Input/output error"), None]) as sync:
        with pytest.raises(SmsFailedError, match="Input/output error"):
            sink.send_all(texts)
        for _ in range(2):
            sink.send_all(texts)
    # The lines of the failed sync stay in the file, so each of the three messages is there twice.
    assert (sync.call_count, len(newest_for(tmp_path / "sms", "254712000001"))) == (2, 6)
    await sink.close()
