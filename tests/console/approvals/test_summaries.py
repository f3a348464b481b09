"""Every word of the node's summaries can be translated."""

import ast
import inspect

from console import approvals
from console.languages import catalogue
from node.service.approvals import summaries as of_node


def test_the_console_knows_every_kind_and_the_name_of_every_fact():
    nodes = list(ast.walk(ast.parse(inspect.getsource(of_node))))
    firsts = [one.args[0] for one in nodes if isinstance(one, ast.Call) and getattr(one.func, "id", "") == "Fact"]
    keys = [key for one in nodes if isinstance(one, ast.Dict) for key in one.keys]
    names = {one.value for one in (*firsts, *keys) if isinstance(one, ast.Constant) and one.value.istitle()}
    names |= {one.value for one in (*firsts, *keys) if isinstance(one, ast.Constant) and " " in one.value}
    assert {"Daily limit", "Frozen by", "Holder"} <= names
    assert {one for one in names if one[0].isupper()} <= catalogue("sw")._catalog.keys()
    assert approvals.PROPOSAL_KINDS == of_node.TITLES
