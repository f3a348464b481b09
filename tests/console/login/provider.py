"""An OpenID Connect provider on loopback, which can be made to say what is wrong."""

import json
import secrets
import time
from base64 import b64encode
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl

import httpx
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from joserfc import jwt
from joserfc.jwk import ECKey


def new_key():
    return ECKey.generate_key("P-256", {"kid": "1"})


class Provider(HTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url, self.key, self.codes = f"http://127.0.0.1:{self.server_port}", new_key(), {}

    def way_back(self, client, subject, key=None, **changes):
        """The browser leaves the console, and its person signs on here."""
        away = httpx.URL(client.http.get("/sso").headers["location"])
        assert str(away).startswith(f"{self.url}/authorize?")
        asked, code, now_s = away.params, secrets.token_hex(8), int(time.time())
        claims = {
            "iss": self.url, "sub": subject, "aud": asked["client_id"], "nonce": asked["nonce"], "iat": now_s,
            "exp": now_s + 86_400,
        }  # fmt: skip
        token = jwt.encode({"alg": "ES256", "kid": "1"}, claims | changes, key or self.key)
        self.codes[code, asked["code_challenge"], asked["redirect_uri"]] = token
        return httpx.URL(asked["redirect_uri"], params={"code": code, "state": asked["state"]})

    def sign_on(self, client, subject, **changes):
        client.get(self.way_back(client, subject, **changes))
        return client


class _Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        url = self.server.url
        described = {
            "issuer": url, "authorization_endpoint": f"{url}/authorize", "token_endpoint": f"{url}/token",
            "jwks_uri": f"{url}/keys", "id_token_signing_alg_values_supported": ["ES256"],
        }  # fmt: skip
        keys = {"keys": [self.server.key.as_dict(private=False)]}
        self._answer(200, {"/.well-known/openid-configuration": described, "/keys": keys}[self.path])

    def do_POST(self):
        form = dict(parse_qsl(self.rfile.read(int(self.headers["content-length"])).decode()))
        proof = form["code"], create_s256_code_challenge(form["code_verifier"]), form["redirect_uri"]
        is_console = self.headers["authorization"] == f"Basic {b64encode(b'console:secret').decode()}"
        if is_console and (token := self.server.codes.pop(proof, None)):
            self._answer(200, {"access_token": "unused", "token_type": "Bearer", "id_token": token})
        else:
            self._answer(400, {"error": "invalid_grant"})

    def _answer(self, status, content):
        self.send_response(status)
        self.send_header("content-type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(content).encode())
