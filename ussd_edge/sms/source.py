"""This module reads a shard's part of the change feed, and turns its pages into messages."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Mapping

from kibubu.feed.v1.feed_pb2 import FollowResponse, Shard

from kibubu_client import Client
from ussd_edge.menu.texts import Sentences
from ussd_edge.sms.formatting import SHORT, SmsFormatters, Style
from ussd_edge.sms.interface import Sms
from ussd_edge.sms.messages import messages_of
from ussd_edge.sms.receipts import receipts_of
from ussd_edge.sms.shard_assignment import Place, ShardAssignment, place_of


class Source:
    def __init__(self, client: Client, words_of: Mapping[str, Sentences], style: Style, share: ShardAssignment) -> None:
        self._client, self._writers, self.share = client, SmsFormatters(words_of, style), share
        # the M-PESA grammar needs the remaining daily limit, which the columns lack
        self._in_columns = style.grammar == SHORT

    def pages(self, place: Place) -> contextlib.AbstractAsyncContextManager[AsyncIterator[FollowResponse]]:
        """Open the feed at a place. Each shard starts at a different node, so that the followers share the work."""
        feed = self._client.pages(
            *place, transfers=False, notices=True, shard=Shard(index=self.share.index, count=self.share.count),
            in_columns=self._in_columns, first_node=self.share.index, spares_leader=True,
        )  # fmt: skip
        return contextlib.aclosing(aiter(feed))  # type: ignore[type-var]

    def messages_of(self, page: FollowResponse) -> list[Sms]:
        """Return a page's messages in feed order."""
        receipts = receipts_of(page.plain, self._writers, self.share)
        others = [sms for event in page.events for sms in messages_of(event, self._writers, self.share)]
        if receipts and others:
            return sorted(receipts + others, key=lambda sms: place_of(sms.id))
        return receipts or others
