"""Add the tables of customer care and fraud cases."""

revision = "5"
down_revision = "4"


def upgrade() -> None:
    pass
