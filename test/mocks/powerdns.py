"""The part of PowerDNS's HTTP API that lexicon uses. It copies TXT records to a pebble-challtestsrv on this host."""

import http.server
import json
import urllib.request

RECORDS: dict[str, dict] = {}


def tell(verb: str, **body: str) -> None:
    urllib.request.urlopen(f"http://127.0.0.1:8055/{verb}", json.dumps(body).encode()).close()


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        is_known = self.headers["x-api-key"] == "sesame" and self.path.endswith("/zones/lab.example.com.")
        self.send_response(200 if is_known else 401)
        self.end_headers()
        self.wfile.write(json.dumps({"kind": "Native", "rrsets": list(RECORDS.values())}).encode())

    def do_PATCH(self) -> None:
        for change in json.loads(self.rfile.read(int(self.headers["content-length"])))["rrsets"]:
            records = change["records"] if change["changetype"] == "REPLACE" else []
            RECORDS[change["name"]] = {**change, "records": records}
            tell("clear-txt", host=change["name"])
            for record in records:
                tell("set-txt", host=change["name"], value=record["content"].strip('"'))
            print("records:", len(records), flush=True)
        self.do_GET()


http.server.HTTPServer(("", 8081), Handler).serve_forever()
