import random

import pytest

from console.web.flows import (
    BOX_HEIGHT,
    BOXES_MAX,
    OTHERS,
    RECIPIENTS,
    SENDERS,
    SUBJECTS,
    Transfer,
    picture_of,
)


@pytest.mark.parametrize("seed", range(20))
def test_the_picture_accounts_for_all_money_however_many_accounts_there_are(seed):
    chance = random.Random(seed)
    subjects, transfers = list(range(1, chance.randint(2, 12))), []
    for _ in range(chance.randint(0, 60)):
        pair = [chance.choice(subjects), chance.randint(1, 30)]
        transfers.append(Transfer(*chance.sample(pair, 2), chance.randint(0, 1_000)))
    picture = picture_of(transfers, subjects)
    columns = [[box for box in picture.boxes if box.column == column] for column in range(3)]
    senders = {one.payer for one in transfers} - {*subjects}
    assert sum(box.accounts for box in columns[SENDERS]) == len(senders)
    assert any(box.account == OTHERS for box in columns[SENDERS]) == (len(senders) > BOXES_MAX)
    assert sum(box.out_minor for box in columns[SENDERS]) == sum(
        t.amount_minor for t in transfers if t.payer in senders
    )
    paid_out_minor = sum(one.amount_minor for one in transfers if one.payee not in subjects)
    assert sum(one.amount_minor for one in picture.arrows if one.target.column == RECIPIENTS) == paid_out_minor
    assert columns[SUBJECTS][0].account == subjects[0]
    assert max(map(len, columns)) <= BOXES_MAX
    assert all(0 < box.y < picture.height - BOX_HEIGHT for box in picture.boxes)
