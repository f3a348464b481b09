"""Composes a new profile from the samples, validates one without a cluster, and links one to a local cluster."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import time
import tomllib
from pathlib import Path
from string import Template

import tomli_w

from cluster.profile.reading import Profile, ProfileError, for_products, read_profile
from kibubu_client.country_clock import Clock
from kibubu_client.currencies import CURRENCIES
from kibubu_client.default_amounts import REFERENCE_AMOUNTS
from kibubu_client.operator import Operator, OperatorError, current_operator, operator_of, use_operator
from kibubu_shared.admin.layout import PROJECT_ROOT, Layout
from kibubu_shared.admin.nodes.services import process_environment
from kibubu_shared.admin.progress import Say
from kibubu_shared.process import extras
from kibubu_shared.process.config import ConfigError
from ussd_edge.menu_config import check_menu

USUAL_FILE = Path("profile.toml")
STANDARD_MENU = "standard-menu"  # This marker file gives a home without a profile the short menu.
PROFILES = Path(__file__).parents[1] / "samples" / "profiles"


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


def profile_of_home(layout: Layout) -> Profile | None:
    """Raises ProfileError."""
    if not layout.profile_link.is_symlink():
        return None
    if not (path := layout.profile_link.readlink()).exists():
        raise ProfileError(
            f"{path}: this cluster's profile is gone; name its new place with `kibubu up --profile FILE`"
        )
    return read_profile(path)


def choose_profile(layout: Layout, named: Path | None, say: Say) -> Profile | None:
    """Check the profile that `kibubu up` is to run, link the home to it, and make its operator the command's.

    Only a new home takes the working directory's profile unasked. Raises ProfileError before it changes anything.
    """
    if named is None and USUAL_FILE.exists():
        if layout.is_new:
            named = USUAL_FILE
        elif USUAL_FILE.resolve() != layout.profile_link.resolve():
            say(f"{USUAL_FILE} is NOT used, because {layout.home} has a cluster already; pass --home or --profile")
    profile = read_profile(named) if named else profile_of_home(layout)
    if profile is None:
        if layout.is_new:
            layout.home.mkdir(parents=True, exist_ok=True, mode=0o700)
            (layout.home / STANDARD_MENU).touch()
        return None
    if not layout.is_new and layout.config_file(layout.node_ids[0]).exists():
        profile.check_operator(current_operator())
        has_old_keys = not (layout.profile_link.is_symlink() or (layout.home / STANDARD_MENU).exists())
        if has_old_keys and "menu_numbering" not in tomllib.loads(profile.text):
            raise profile.error(
                'menu_numbering: missing, must be "classic" to keep this cluster\'s keys, or "standard"'
            )
    use_operator(profile.operator)
    check_profile(profile, say)
    layout.home.mkdir(parents=True, exist_ok=True, mode=0o700)
    link_profile(layout, profile.path.resolve())
    return profile


def link_profile(layout: Layout, path: Path | None) -> None:
    if path is None:
        layout.profile_link.unlink(missing_ok=True)
        return
    (link := layout.profile_link.with_suffix(".new")).unlink(missing_ok=True)
    link.symlink_to(path)
    link.replace(layout.profile_link)


def has_sample(operator: Operator) -> bool:
    exists = (PROFILES / f"{operator.country}.toml").exists()
    return exists and operator.currency == operator_of(country=operator.country).currency


def new_profile(operator: Operator, service_code: str, customer_care: str = "", reference_amount: int = 0) -> str:
    """Return the text of a profile whose tariff and protection take effect today. Raises OperatorError."""
    currency = CURRENCIES[operator.currency]
    if not (reference := reference_amount or REFERENCE_AMOUNTS.get(currency.letters)):
        raise OperatorError("reference_amount", f"the whole {currency.letters} that about USD 8 buy", "")
    own = PROFILES / (f"{operator.country}.toml" if has_sample(operator) else "placeholders.template")
    clock = Clock(operator.offset_minutes)
    midnight = clock.local(clock.midnight_ns(time.time_ns()))
    text = Template((PROFILES / "profile.template").read_text(encoding="utf-8")).substitute(
        operator.table(), reference_amount=reference, service_code=json.dumps(service_code),
        customer_care=f"customer_care = {json.dumps(customer_care)}" if customer_care else '# customer_care = "100"',
        sample=own.read_text(encoding="utf-8"), minor_per_unit=currency.minor_per_unit, midnight=midnight.isoformat(),
    )  # fmt: skip
    text = re.sub(r"(?m)^effective_date = \S+", f"effective_date = {midnight.date()}", text)
    # <5> stands for five times the reference amount, and <5 minor> for the same in minor units.
    units = {"": reference, " minor": reference * currency.minor_per_unit}
    return re.sub(r"<(\d+)( minor|)>", lambda found: f"{int(found[1]) * units[found[2]]:_}", text)
