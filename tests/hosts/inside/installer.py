"""Stands in for pip on a test host, which has no package index: `installer.py python3|pip ARGUMENTS`."""

import hashlib
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

ENVIRONMENTS = Path("/media/environments")


def environment_name(wheel, extras):
    return "-".join([hashlib.sha256(Path(wheel).read_bytes()).hexdigest()[:12], *sorted(re.findall(r"\w+", extras))])


def python3(*words):
    """Run the real Python, but give a new virtual environment the pip below."""
    if words[:2] != ("-m", "venv"):
        os.execv(sys.executable, [sys.executable, *words])
    subprocess.check_call([sys.executable, *words, "--without-pip"])
    folder = Path(words[-1]).absolute()
    _script(folder / "bin" / "pip", f'#!/bin/sh\nexec {sys.executable} {__file__} pip {folder} "$@"\n')


def pip(folder, *words):
    """Fill the environment with what the test has installed from the same wheel with these extras.

    The wheel's own files are copied, and its dependencies are linked. An earlier installation is removed.
    """
    verb, requirement = (word for word in words if word not in ("-q", "--quiet"))
    wheel, _, extras = requirement.partition("[")
    if verb != "install":
        return f"the test's pip does not know {verb}"
    (source,) = (ENVIRONMENTS / environment_name(wheel, extras)).glob("lib/*/site-packages")
    (target,) = Path(folder).glob("lib/*/site-packages")
    (record,) = source.glob("kibubu*.dist-info/RECORD")
    own = {line.partition("/")[0] for line in record.read_text().splitlines()}
    shutil.rmtree(target)
    target.mkdir()
    for path in source.iterdir():
        if path.name in own:
            subprocess.check_call(["cp", "-a", path, target])
        else:
            (target / path.name).symlink_to(path)
    for name, module, function in re.findall(r"(\S+) = (\S+):(\S+)", record.with_name("entry_points.txt").read_text()):
        call = f"import sys\nfrom {module} import {function}\nsys.exit({function}())\n"
        _script(Path(folder, "bin", name), f"#!{folder}/bin/python\n{call}")
    return 0


def _script(path, text):
    path.write_text(text)
    path.chmod(0o755)


if __name__ == "__main__":
    sys.exit(globals()[sys.argv[1]](*sys.argv[2:]))
