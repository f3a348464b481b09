"""The operator's SMS provider and collector of traces. Each post is a line in a file that is named after the port."""

import json
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

SMS_PORT, TRACES_PORT = 8025, 4318
ANSWERS = {SMS_PORT: b'{"SMSMessageData": {"Recipients": [{"statusCode": 101}]}}', TRACES_PORT: b""}
writing = threading.Lock()


class Post(BaseHTTPRequestHandler):
    def do_POST(self):
        port, body = self.server.server_port, self.rfile.read(int(self.headers["Content-Length"]))
        with writing, Path(f"/srv/{port}.jsonl").open("a") as file:
            print(json.dumps({"sender": self.client_address[0], "body": body.decode("latin-1")}), file=file)
        self.send_response(200)
        self.send_header("Content-Length", str(len(ANSWERS[port])))
        self.end_headers()
        self.wfile.write(ANSWERS[port])


if __name__ == "__main__":
    ThreadingHTTPServer.request_queue_size = 128
    for number in ANSWERS:
        threading.Thread(target=ThreadingHTTPServer(("services", number), Post).serve_forever).start()
