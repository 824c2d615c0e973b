"""Tokens and keys for tests, by openssl."""

import base64
import json
import subprocess


def encode(data):
    data = json.dumps(data).encode() if isinstance(data, (dict, list)) else data
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


class Issuer:
    """One with an RSA key, kept in `folder`."""

    def __init__(self, folder, name, kid="one"):
        self.name, self.kid, self.key = name, kid, folder / f"{kid}.pem"
        subprocess.run(["openssl", "genrsa", "-out", self.key, "2048"], check=True, capture_output=True)
        said = subprocess.run(
            ["openssl", "rsa", "-in", self.key, "-noout", "-modulus"], check=True, capture_output=True, text=True
        ).stdout
        self.jwks = {
            "keys": [
                {
                    "kty": "RSA",
                    "kid": kid,
                    "e": "AQAB",
                    "n": encode(bytes.fromhex(said.strip().removeprefix("Modulus="))),
                }
            ]
        }

    def token(self, **claims):
        claims = {"iss": self.name, "sub": "ann", "exp": 4102444800, **claims}
        text = (
            encode({"alg": "RS256", "kid": self.kid}) + "." + encode({k: v for k, v in claims.items() if v is not None})
        )
        return (
            text
            + "."
            + encode(
                subprocess.run(
                    ["openssl", "dgst", "-sha256", "-sign", self.key],
                    input=text.encode(),
                    check=True,
                    capture_output=True,
                ).stdout
            )
        )
