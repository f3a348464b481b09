"""The first process of a test host. It runs commands for the test and for `ssh`, and keeps the units. When its standard
input ends it ends too, and the kernel takes every process, mount and network device of the host with it."""

import json
import os
import pwd
import socket
import socketserver
import subprocess
import sys
import threading

from units import PATH, Manager, UnitError

manager = Manager()


class Request(socketserver.BaseRequestHandler):
    """A request brings the caller's three standard files, and is answered by an exit code."""

    def handle(self):
        message, files, _, _ = socket.recv_fds(self.request, 1 << 17, 3)
        action, *words = json.loads(message)
        try:
            code = {"shell": shell, "systemctl": systemctl}[action](files, *words)
        finally:
            for file in files:
                os.close(file)
        self.request.send(str(code).encode())


class Server(socketserver.ThreadingUnixStreamServer):
    socket_type = socket.SOCK_SEQPACKET
    request_queue_size = 64


def shell(files, name, script):
    user = pwd.getpwnam(name)
    variables = {"HOME": user.pw_dir, "USER": name, "LANG": "C.UTF-8", "PATH": f"{user.pw_dir}/.local/bin:{PATH}"}
    return subprocess.call(
        ["bash", "-lc", script], stdin=files[0], stdout=files[1], stderr=files[2], env=variables, cwd=user.pw_dir,
        user=user.pw_uid, group=user.pw_gid, extra_groups=(), umask=0o022, start_new_session=True,
    )  # fmt: skip


def systemctl(files, *words):
    try:
        return manager.systemctl(words, lambda line: os.write(files[1], f"{line}\n".encode()))
    except (UnitError, OSError) as error:
        os.write(files[2], f"{error}\n".encode())
        return 1


def main():
    if child := os.fork():
        while os.wait()[0] != child:  # Process 1 collects the orphans.
            pass
        return
    server = Server("/run/init/socket", Request)
    os.chmod("/run/init/socket", 0o666)  # noqa: PTH101
    threading.Thread(target=server.serve_forever, daemon=True).start()
    print("up", flush=True)
    sys.stdin.read()
    os._exit(0)


if __name__ == "__main__":
    main()
