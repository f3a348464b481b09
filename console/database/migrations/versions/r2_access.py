"""Add the tables that several consoles share, and make the audit log an append-only hash chain."""

import hashlib
import re

import sqlalchemy as sa
from alembic import op

from console.database.audit_chain import ANYBODY, FIELDS, SALT_BYTES, erasable_detail, hash_of
from console.database.columns import Int64, Text
from console.database.engine import is_postgres

revision = "2"
down_revision = "1"
_ENTRIES_AT_ONCE = 10_000
_NAMING = " OR ".join(f"subject LIKE '/{page}%'" for page in ("accounts/", "search", "stories/", "payments/"))
_NAMING += " OR (subject LIKE '/proposals/%' AND detail LIKE '%(#%')"  # A decided proposal has "Name (#7)".
_REFUSAL = "'the audit log is append-only'"


def upgrade() -> None:
    op.create_table(
        "logins",
        sa.Column("id", sa.LargeBinary, primary_key=True),
        sa.Column("name", Text, nullable=False),
        sa.Column("is_finished", sa.Boolean, nullable=False),
        sa.Column("number", Int64, nullable=False),
        sa.Column("began_ns", Int64, nullable=False),
        sa.Column("used_ns", Int64, nullable=False),
        sa.Column("sealed", sa.LargeBinary, nullable=False),
        sa.Column("notice", sa.LargeBinary),
        sa.Column("challenge", sa.LargeBinary),
    )
    op.create_table(
        "login_attempts",
        sa.Column("name", Text, primary_key=True),
        sa.Column("what", Text, primary_key=True),
        sa.Column("times_ns", sa.JSON, nullable=False),
    )
    op.create_table(
        "jobs",
        sa.Column("key", Text, primary_key=True),
        sa.Column("run", Text, nullable=False),
        sa.Column("is_running", sa.Boolean, nullable=False),
        sa.Column("renewed_ms", Int64, nullable=False),
        sa.Column("progress", sa.LargeBinary, nullable=False),
    )
    op.create_table(
        "pending_uploads",
        sa.Column("key", Text, primary_key=True),
        sa.Column("person", Text, nullable=False),
        sa.Column("time_ns", Int64, nullable=False),
        sa.Column("name", Text, nullable=False),
        sa.Column("form", sa.JSON, nullable=False),
        sa.Column("content", sa.LargeBinary, nullable=False),
    )
    op.add_column("trail", sa.Column("outcome", Text, nullable=False, server_default=""))
    op.add_column("trail", sa.Column("hash", sa.LargeBinary))
    for column in ("subject", "person"):
        op.drop_index(f"trail_by_{column}")
    for column in ("subject", "person", "action"):
        op.create_index(f"trail_by_{column}", "trail", [column, "number"])
    op.create_index("trail_by_time", "trail", ["time_ns"])
    details = op.create_table(
        "trail_details",
        sa.Column("number", Int64, primary_key=True, autoincrement=False),
        sa.Column("account", Int64, primary_key=True, autoincrement=False),
        sa.Column("salt", sa.LargeBinary, nullable=False),
        sa.Column("text", Text, nullable=False),
        sa.Index("trail_details_by_account", "account"),
    )
    _make_details_erasable(op.get_bind(), details)
    _chain_entries(op.get_bind())
    _forbid_changes(op.get_bind())


def _make_details_erasable(db: sa.Connection, details: sa.Table) -> None:
    """Move the details that may name a customer out of the entries.

    The salts are derived from all those details, so that importing a file twice gives the same chain.
    """
    entries = sa.text(f"SELECT number, subject, detail FROM trail WHERE detail != '' AND ({_NAMING}) ORDER BY number")
    seed = hashlib.sha256()
    for entry in db.execute(entries):
        seed.update(entry.detail.encode())
    for number, subject, text in db.execute(entries).all():
        salt = hashlib.sha256(seed.digest() + b"%d" % number).digest()[:SALT_BYTES]
        named = re.findall(r"\(#([0-9]{1,18})\)", text) if subject.startswith("/proposals/") else []
        for account in {*map(int, named or re.findall("^/accounts/([0-9]{1,18})(?:/|$)", subject))} or {ANYBODY}:
            db.execute(details.insert(), {"number": number, "account": account, "salt": salt, "text": text})
        moved = {"number": number, "detail": erasable_detail(salt, text)}
        db.execute(sa.text("UPDATE trail SET detail = :detail WHERE number = :number"), moved)


def _chain_entries(db: sa.Connection) -> None:
    next_entries = sa.text(f"SELECT {', '.join(FIELDS)} FROM trail WHERE number > :number ORDER BY number LIMIT :count")
    number, previous = 0, b""
    while entries := db.execute(next_entries, {"number": number, "count": _ENTRIES_AT_ONCE}).mappings().all():
        hashes = []
        for entry in entries:
            number, previous = entry["number"], hash_of(previous, entry)
            hashes.append({"number": number, "hash": previous})
        db.execute(sa.text("UPDATE trail SET hash = :hash WHERE number = :number"), hashes)


def _forbid_changes(db: sa.Connection) -> None:
    if is_postgres(db):
        body = f"$$ BEGIN RAISE EXCEPTION {_REFUSAL}; END $$"
        op.execute(f"CREATE FUNCTION refuse_audit_log_change() RETURNS trigger LANGUAGE plpgsql AS {body}")
        op.execute("""CREATE TRIGGER trail_is_append_only BEFORE UPDATE OR DELETE OR TRUNCATE ON trail
            EXECUTE FUNCTION refuse_audit_log_change()""")
        return
    refusal = f"BEGIN SELECT RAISE(ABORT, {_REFUSAL}); END"
    op.execute(f"CREATE TRIGGER trail_has_no_update BEFORE UPDATE ON trail {refusal}")
    op.execute(f"CREATE TRIGGER trail_has_no_delete BEFORE DELETE ON trail {refusal}")
    # REPLACE deletes a row without running the trigger above.
    op.execute(f"""CREATE TRIGGER trail_has_no_replace BEFORE INSERT ON trail
        WHEN NEW.number <= (SELECT max(number) FROM trail) {refusal}""")
