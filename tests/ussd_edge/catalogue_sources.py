"""`python -m tests.ussd_edge.catalogue_sources` brings the catalogues up to date with the code: new sentences are added
to each .po, untranslated, those that are gone go, and each .mo is compiled anew. Translating them is up to people."""

from __future__ import annotations

from datetime import UTC, datetime
from io import BytesIO
from itertools import chain
from pathlib import Path

from babel.messages.catalog import Catalog
from babel.messages.extract import extract_from_dir
from babel.messages.mofile import write_mo
from babel.messages.pofile import read_po, write_po

import console
from console import languages as console_languages
from fraud import words as fraud_words
from kibubu_shared.admin.reports import customer_statement
from ussd_edge import menu, sms
from ussd_edge.catalogues import FOLDER, MENU_DOMAIN, SMS_DOMAIN, SOURCE_LANGUAGE, STATEMENT_DOMAIN
from ussd_edge.menu.texts import LANGUAGES

_EPOCH = datetime(2026, 11, 24, tzinfo=UTC)  # the history is in the repository
KEYWORDS = {"N_": None, "plural": (1, 2)}
TRANSLATED = [language for language in LANGUAGES if language != SOURCE_LANGUAGE]
PACKAGES = {MENU_DOMAIN: Path(menu.__file__).parent, SMS_DOMAIN: Path(sms.__file__).parent}
CATALOGUES = [(language, domain) for language in TRANSLATED for domain in PACKAGES]
STATEMENTS = [(language, STATEMENT_DOMAIN) for language in TRANSLATED]
CONSOLE = [(language, console_languages.DOMAIN) for language in TRANSLATED if language in console_languages.LANGUAGES]
_OF_THE_CONSOLE = [("**.py", "python"), ("**.html", "jinja2.ext:babel_extract")]


def po_file(language: str, domain: str = MENU_DOMAIN) -> Path:
    return FOLDER / language / "LC_MESSAGES" / f"{domain}.po"


def extracted(language: str, domain: str = MENU_DOMAIN) -> Catalog:
    """What there is to translate, as the code has it."""
    catalogue = Catalog(
        locale=language, domain=domain,
        project="Kibubu", version="1", msgid_bugs_address="none", last_translator="none", language_team="none",
        creation_date=_EPOCH, revision_date=_EPOCH, fuzzy=False,
    )  # fmt: skip
    if domain == console_languages.DOMAIN:
        options = {"**.html": {"silent": "false"}}
        found = extract_from_dir(Path(console.__file__).parent, _OF_THE_CONSOLE, options, {"N_": None, "_": None})
        for words in (fraud_words.WORDS, fraud_words.QUESTIONS, fraud_words.ANSWERS):
            for message in words.values():
                catalogue.add(message)
    elif domain == STATEMENT_DOMAIN:
        import node.installed  # noqa: F401 - It adds the products' texts.
        from node.service.statements.customer_statements import _OF_TRANSFER, TRANSFER_WORDS, WORDS

        found = extract_from_dir(Path(customer_statement.__file__).parent, keywords={"_": None})
        for message in chain(customer_statement.LABELS, _OF_TRANSFER, *WORDS.values(), *TRANSFER_WORDS.values()):
            catalogue.add(message)
    else:
        found = extract_from_dir(PACKAGES[domain], keywords=KEYWORDS)
    for _, _, message, comments, context in found:
        catalogue.add(message, auto_comments=comments, context=context)
    return catalogue


def stored(language: str, domain: str = MENU_DOMAIN) -> Catalog:
    with po_file(language, domain).open("rb") as file:
        return read_po(file, locale=language, domain=domain)


def compiled(catalogue: Catalog) -> bytes:
    written = BytesIO()
    write_mo(written, catalogue)
    return written.getvalue()


def main() -> None:
    for language, domain in (*CATALOGUES, *STATEMENTS, *CONSOLE):
        catalogue = stored(language, domain)
        catalogue.update(extracted(language, domain), no_fuzzy_matching=True, update_header_comment=False)
        catalogue.obsolete.clear()
        with po_file(language, domain).open("wb") as file:
            write_po(file, catalogue, width=120, sort_output=True, no_location=True)
        po_file(language, domain).with_suffix(".mo").write_bytes(compiled(stored(language, domain)))
        print(f"written {po_file(language, domain)}")


if __name__ == "__main__":
    main()
