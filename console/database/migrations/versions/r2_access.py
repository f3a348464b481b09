"""Add the tables that several consoles share, and make the audit log an append-only hash chain."""

import hashlib
import re

import sqlalchemy as sa
from alembic import op

from console.database.audit_chain import ANYBODY, FIELDS, SALT_BYTES, erasable_detail, hash_of
from console.database.columns import Text, blobs, booleans, integers, texts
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
        *blobs("id", primary_key=True),
        *texts("name"),
        *booleans("is_finished"),
        *integers("number", "began_ns", "used_ns"),
        *blobs("sealed"),
        sa.Column("notice", sa.LargeBinary),
        sa.Column("challenge", sa.LargeBinary),
    )
    op.create_table(
        "login_attempts", *texts("name", "what", primary_key=True), sa.Column("times_ns", sa.JSON, nullable=False)
    )
    op.create_table(
        "jobs",
        *texts("key", primary_key=True),
        *texts("run"),
        *booleans("is_running"),
        *integers("renewed_ms"),
        *blobs("progress"),
    )
    op.create_table(
        "pending_uploads",
        *texts("key", primary_key=True),
        *texts("person"),
        *integers("time_ns"),
        *texts("name"),
        sa.Column("form", sa.JSON, nullable=False),
        *blobs("content"),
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
        *integers("number", "account", primary_key=True, autoincrement=False),
        *blobs("salt"),
        *texts("text"),
        sa.Index("trail_details_by_account", "account"),
    )
    _make_details_erasable(op.get_bind(), details)
    _chain_entries(op.get_bind())
    if is_postgres(op.get_bind()):
        body = f"$$ BEGIN RAISE EXCEPTION {_REFUSAL}; END $$"
        op.execute(f"CREATE FUNCTION refuse_audit_log_change() RETURNS trigger LANGUAGE plpgsql AS {body}")
    forbid_changes("trail")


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


def forbid_changes(log: str) -> None:
    """Make a log's table append-only. Revision 6 does the same for the compliance log."""
    if is_postgres(op.get_bind()):
        op.execute(f"""CREATE TRIGGER {log}_is_append_only BEFORE UPDATE OR DELETE OR TRUNCATE ON {log}
            EXECUTE FUNCTION refuse_audit_log_change()""")
        return
    refusal = f"BEGIN SELECT RAISE(ABORT, {_REFUSAL}); END"
    op.execute(f"CREATE TRIGGER {log}_has_no_update BEFORE UPDATE ON {log} {refusal}")
    op.execute(f"CREATE TRIGGER {log}_has_no_delete BEFORE DELETE ON {log} {refusal}")
    # REPLACE deletes a row without running the trigger above.
    op.execute(f"""CREATE TRIGGER {log}_has_no_replace BEFORE INSERT ON {log}
        WHEN NEW.number <= (SELECT max(number) FROM {log}) {refusal}""")
