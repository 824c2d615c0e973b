"""A mesh for `weft publish`, with a gateway and with a Pebble of its own as the ACME authority."""

import json
import subprocess

from mesh import Failed, Host, Mesh, wait_until

DIRECTORY = "https://authority.test:14000/dir"


def must(done: subprocess.CompletedProcess[str]) -> str:
    if done.returncode:
        raise Failed(f"{done.args[4:]} ended with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout


def self_signed(host: Host, stem: str, *names: str) -> None:
    """Write STEM.pem and STEM.key into the host's folder."""
    must(
        host.run(
            f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 30 -subj '/CN={names[0]}' "
            f"-addext 'subjectAltName={','.join(f'DNS:{name}' for name in names)}' -keyout {stem}.key -out {stem}.pem"
        )
    )


class Sites(Mesh):
    """`edge` is the gateway, and `outside` no member. `root` is the file of the root that signs the sites."""

    def __enter__(self) -> "Sites":
        try:
            self.server()
            self.edge, self.outside, self.authority = (self.host(name) for name in ("edge", "outside", "authority"))
            self.edge.service("edge", None, kind="gateway", label_istio="ingressgateway").join()
            self.start_authority()
        except BaseException:
            self.__exit__(Failed)
            raise
        return self

    def start_authority(self, *flags: str) -> None:
        host = self.authority
        self.point("authority.test", host.ip4)
        self_signed(host, "tls", "authority.test")
        settings = {"listenAddress": "0.0.0.0:14000", "managementListenAddress": "127.0.0.1:14001"}
        settings |= {"certificate": "tls.pem", "privateKey": "tls.key"}
        (host.dir / "pebble.json").write_text(json.dumps({"pebble": {**settings, "httpPort": 80, "tlsPort": 443}}))
        quick = {"PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0", "PEBBLE_AUTHZREUSE": "0"}
        self.pebble = host.start("pebble", "pebble", "-config", "pebble.json", *flags, env=quick)
        wait_until("pebble listens", lambda: host.listens(14000) and host.listens(14001), every=0.1)
        self.root = self.dir / "pebble-root.pem"
        self.root.write_text(must(host.curl("-k", "https://127.0.0.1:14001/roots/0")))

    def point(self, name: str, *addresses: str) -> None:
        """Make these the only records of the name."""
        names = self.dir / "names"
        kept = [line for line in names.read_text().splitlines() if line.split()[1] != name]
        (self.dir / "names.new").write_text("\n".join([*kept, *(f"{a} {name}" for a in addresses)]) + "\n")
        (self.dir / "names.new").replace(names)

    def publish_argv(self, *words: str) -> list[str]:
        """Certificates are ordered only from the mesh's own authority."""
        is_ordered = {"--to", "--redirect", "--no-credential"} & set(words) and "--credential" not in words
        own = ["--acme-directory", DIRECTORY, "--acme-ca", str(self.authority.dir / "tls.pem")]
        return ["publish", *words, *(own if is_ordered else [])]

    def publish(self, *words: str) -> subprocess.CompletedProcess[str]:
        return self.control.weft(*self.publish_argv(*words), seconds=150)

    def sites(self) -> dict[str, dict]:
        return {site["site"]: site for site in json.loads(must(self.publish("-o", "json")))["items"]}

    def fetch(self, url: str, *flags: str, by: Host | None = None) -> subprocess.CompletedProcess[str]:
        """curl, which trusts only the authority."""
        return (by or self.outside).curl("--cacert", self.root, *flags, url)

    def status(self, url: str, *flags: str, by: Host | None = None) -> int:
        return int(self.fetch(url, "-o", "/dev/null", "-w", "%{http_code}", *flags, by=by).stdout)
