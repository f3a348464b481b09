"""No text for a customer, a business, a partner or the staff contains the project's name.

The command's name, routes and other identifiers are in lower case. The USSD edge's texts have tests of their own.
"""

import ast
import re
from pathlib import Path

from node.products.customers.rules.registration import is_reserved_name
from node.service.statements.customer_statements import style_of

ROOT = Path(__file__).parents[2]
SHOWN = (
    "api_edge/**/*", "connectors/**/*", "console/**/*", "kibubu_shared/admin/**/*", "kibubu_shared/tables/*",
    "node/payments/**/*", "node/assembly.py", "node/business_wiring.py", "node/installed.py", "node/setting_digests.py",
    "node/service/**/*", "node/products/**/*", "node/outputs/**/*", "node/servicers/**/*", "node/jobs/**/*",
    "fraud/words.py", "ussd_edge/locale/*/*/console.po",
)  # fmt: skip
FOR_INSTALLERS = {"kibubu_shared/admin/access/certificate_authority.py"}
NAME = re.compile(r"Kibubu(?!-Applied|-Relayed)")  # Header names are released.


def texts_of(file):
    content = file.read_text(encoding="utf-8")
    if file.suffix == ".po":
        return content.partition("\n\n")[2].splitlines()
    if file.suffix != ".py" or not NAME.search(content):
        return content.splitlines()
    nodes = list(ast.walk(ast.parse(content)))
    docstrings = {one.value for one in nodes if isinstance(one, ast.Expr)}
    return [str(one.value) for one in nodes if isinstance(one, ast.Constant) and one not in docstrings]


def test_no_string_template_or_translation_names_the_project():
    suffixes = {".py", ".html", ".js", ".css", ".svg", ".toml", ".json", ".yaml", ".xml", ".po"}
    files = {str(file.relative_to(ROOT)) for pattern in SHOWN for file in ROOT.glob(pattern) if file.suffix in suffixes}
    assert {file for file in files if any(map(NAME.search, texts_of(ROOT / file)))} == FOR_INSTALLERS


def test_the_brand_issues_statements_and_is_a_reserved_name(as_operator):
    as_operator(brand="Acme Cash")
    assert (style_of(b"").issuer, style_of(b'issuer = "Acme Ltd"').issuer) == ("Acme Cash", "Acme Ltd")
    assert [is_reserved_name(name, ()) for name in ("AcmeCashier Desk", "Juma Kibubu")] == [True, False]
    as_operator(brand="MoMo")
    assert [is_reserved_name(name, ()) for name in ("Mo-Mo Office", "Momodou Jallow")] == [True, False]
