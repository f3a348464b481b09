"""Block the outside parties that officers have confirmed, and screen everybody again under the new matching rules."""

import sqlalchemy as sa
from alembic import op

from console.database.columns import Text

revision = "10"
down_revision = "9"


def upgrade() -> None:
    op.add_column("sanctions_freezes", sa.Column("party_marks", Text, nullable=False, server_default=""))
    op.execute("UPDATE sanctions_progress SET import_number = 0")
    db = op.get_bind()
    confirmed = sa.text("""
        SELECT number, case_number, time_ns, evidence FROM case_alerts WHERE decision IN ('confirm', 'confirm_only')
        AND number NOT IN (SELECT alert FROM sanctions_freezes WHERE lifted_ns > 0)
    """).columns(evidence=sa.JSON)
    block = sa.text("""
        INSERT INTO sanctions_freezes (alert, account, opened_ns, case_number, list_name, reference, frozen_ns)
        VALUES (:number, 0, 0, :case_number, :list, :reference, :time_ns)
    """)
    for row in db.execute(confirmed).mappings().all():
        if row["evidence"]["rule"] == "outside_party_on_list":
            db.execute(block, {**row, **row["evidence"]["figures"]})
