"""Records which profile a local cluster runs. The home holds only its path, so the user's file is the only copy."""

from __future__ import annotations

import tomllib
from pathlib import Path

from cluster.profile.checking import check_profile
from cluster.profile.reading import Profile, ProfileError, read_profile
from kibubu_client.operator import current_operator, use_operator
from kibubu_shared.admin.layout import Layout
from kibubu_shared.admin.progress import Say

USUAL_FILE = Path("profile.toml")
STANDARD_MENU = "standard-menu"  # This marker file gives a home without a profile the short menu.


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
