"""Validates a profile's menu and documents without a cluster, by the rules of the processes that will read them."""

from __future__ import annotations

import json
import subprocess
import sys

import tomli_w

from cluster.profile.products import for_products
from cluster.profile.reading import Profile, ProfileError
from kibubu_shared.admin.layout import PROJECT_ROOT
from kibubu_shared.admin.nodes.services import process_environment
from kibubu_shared.admin.progress import Say
from kibubu_shared.process import extras
from kibubu_shared.process.config import ConfigError
from ussd_edge.menu_config import check_menu


def check_profile(profile: Profile, say: Say = lambda _: None) -> None:
    """Raises ProfileError."""
    try:
        menu = check_menu(profile.phone_settings, profile.operator.brand)
    except ConfigError as error:
        raise profile.error(str(error)) from error
    gapless = check_menu(profile.phone_settings | {"launch_products": profile.products}, profile.operator.brand)
    if menu.fingerprint != gapless.fingerprint:
        say("warning: the menu's keys may have gaps; if you have no customers yet, copy products to launch_products")
    if extras.missing("node"):
        say("without the extra `node`, only the cluster checks tiers, prices and rules, before it stores any")
        return
    for kind, message in _document_errors(profile, say).items():
        raise profile.error_in(kind, message)


def document_bodies(profile: Profile) -> dict[str, str]:
    """Return the documents as written, and then the tariff as it is sent, without the disabled products."""
    sent = {"tariff/sent": for_products(profile.products, profile.documents)["tariff"]}
    return {name: tomli_w.dumps(content) for name, content in (profile.documents | sent).items()}


def _document_errors(profile: Profile, say: Say) -> dict[str, str]:
    """Run the node's validators in a child process, because the command must not import a node's services."""
    given = document_bodies(profile) | profile.settings("")
    done = subprocess.run(
        [sys.executable, "-m", "node.check_documents"], input=json.dumps(given), capture_output=True, text=True,
        cwd=PROJECT_ROOT, env=process_environment(), check=False,
    )  # fmt: skip
    if done.returncode:
        raise ProfileError(f"{profile.path}: the check of its documents failed: {done.stderr[-500:]}")
    for line in dict.fromkeys(done.stderr.splitlines()):  # such as a tariff that can be exploited
        say(f"warning: {line}")
    return dict(json.loads(done.stdout))
