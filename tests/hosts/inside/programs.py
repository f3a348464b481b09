"""The programs that stand in for real ones on a test host: `programs.py NAME ARGUMENTS`."""

import argparse
import fnmatch
import getopt
import hashlib
import json
import os
import re
import socket
import subprocess
import sys
from pathlib import Path

ENVIRONMENTS = Path("/media/environments")


def ask(path, words, files=(0, 1, 2), timeout_s=None):
    """Of a host's init.py. The exit code is 255 if the host is gone before it answers."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as connection:
        connection.connect(str(path))
        connection.settimeout(timeout_s)
        socket.send_fds(connection, [json.dumps(words).encode()], files)
        return int(connection.recv(16) or 255)


def environment_name(wheel, extras):
    return "-".join([hashlib.sha256(Path(wheel).read_bytes()).hexdigest()[:12], *sorted(re.findall(r"\w+", extras))])


def systemctl(*words):
    return ask("/run/init/socket", ["systemctl", *words]) if os.geteuid() == 0 else "systemctl: Access denied"


def journalctl(*words):
    parser = argparse.ArgumentParser(prog="journalctl")
    parser.add_argument("-u", "--unit", action="append")
    parser.add_argument("-n", "--lines", type=int, default=0)
    parser.add_argument("-g", "--grep", default="")
    parser.add_argument("-o", "--output", choices=["cat"])
    parser.add_argument("--since")
    parser.add_argument("--no-pager", "-q", "--quiet", action="store_true")
    options = parser.parse_args(words)
    lines = []
    for path in sorted(Path("/var/log/journal").iterdir()):
        if any(fnmatch.filter([path.name, path.stem], unit) for unit in options.unit or "*"):
            lines += [line for line in path.read_text().splitlines(keepends=True) if re.search(options.grep, line)]
    sys.stdout.writelines(lines[-options.lines :])
    return 1 if options.grep and not lines else 0


def ssh(*words):
    options, (destination, *command) = getopt.getopt(words, "xqtTo:l:")
    user, _, host = destination.rpartition("@")
    if (user or dict(options).get("-l")) != "root":
        return f"{destination}: Permission denied (publickey)."
    try:
        name = socket.gethostbyaddr(host)[0].partition(".")[0]
        return ask(f"/run/hosts/{name}/socket", ["shell", "root", " ".join(command)])
    except OSError:
        print(f"ssh: connect to host {host}: No route to host", file=sys.stderr)
        return 255


def scp(*words):
    return subprocess.call(["/usr/bin/scp", "-O", "-S", "/usr/local/sbin/ssh", *words])


def python3(*words):
    """The real one, but a new environment gets the pip below."""
    if words[:2] != ("-m", "venv"):
        os.execv(sys.executable, [sys.executable, *words])
    subprocess.check_call([sys.executable, *words, "--without-pip"])
    folder = Path(words[-1]).absolute()
    _script(folder / "bin" / "pip", f'#!/bin/sh\nexec {sys.executable} {__file__} pip {folder} "$@"\n')


def pip(folder, *words):
    """Lays down what the test has installed from the very same wheel with these extras: the wheel's own files as
    copies, its dependencies as links."""
    verb, requirement = (word for word in words if word not in ("-q", "--quiet"))
    wheel, _, extras = requirement.partition("[")
    if verb != "install":
        return f"the test's pip does not know {verb}"
    (source,) = (ENVIRONMENTS / environment_name(wheel, extras)).glob("lib/*/site-packages")
    (target,) = Path(folder).glob("lib/*/site-packages")
    (record,) = source.glob("kibubu*.dist-info/RECORD")
    own = {line.partition("/")[0] for line in record.read_text().splitlines()}
    for path in source.iterdir():
        if path.name in own:
            subprocess.check_call(["cp", "-a", path, target])
        elif not (target / path.name).exists():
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
