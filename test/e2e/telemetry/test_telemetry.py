"""Telemetry documents, metrics of applications, and the server's metrics for other hosts."""

import json
import re

import pytest
from conftest import APP
from fixtures.documents import mesh_config, telemetry
from mesh import MOCKS, PYTHON, wait_until
from npm import node, npm_modules  # noqa: F401


def test_labels_are_added_and_metrics_disabled_for_one_side(m, clean):
    m.apply(
        telemetry(
            "labels",
            {
                "metrics": [
                    {
                        "overrides": [
                            {
                                "match": {"metric": "REQUEST_COUNT", "mode": "CLIENT"},
                                "tagOverrides": {
                                    "method": {"value": "request.method"},
                                    "source_app": {"operation": "REMOVE"},
                                },
                            },
                            {"match": {"metric": "REQUEST_SIZE", "mode": "SERVER"}, "disabled": True},
                        ]
                    }
                ]
            },
        )
    )
    m["client"].http("http://bank:8081/labelled", method="PUT", body="x")
    line = wait_until(
        "there is the label", lambda: next((x for x in m["client"].metrics().splitlines() if 'method="PUT"' in x), None)
    )
    assert line.startswith("istio_requests_total{") and "source_app=" not in line and 'source_workload="client"' in line
    assert 'istio_request_bytes_count{reporter="source"' in m["client"].metrics()
    wait_until("the disabled one is retired", lambda: "istio_request_bytes" not in m["vault"].metrics())
    assert m["vault"].metric("istio_requests_total", reporter="destination") > 0


def test_a_filter_says_what_is_logged(m, clean):
    m.apply(
        telemetry(
            "errors",
            {
                "accessLogging": [
                    {"filter": {"expression": "response.code >= 400 && !request.path.startsWith('/status/404')"}}
                ]
            },
        )
    )
    for path in ("/filtered", "/status/404", "/status/418"):
        m["client"].http("http://bank:8081" + path)
    log = wait_until(
        "there is a line",
        lambda: m["client"].access_log.read_text() if "/status/418" in m["client"].access_log.read_text() else None,
    )
    assert "/filtered" not in log and "/status/404" not in log


UNPARSABLE = """
import socket
s = socket.create_connection(("bank", 8081), 30)
s.sendall(b"GET /a b HTTP/1.1\\r\\nHost: bank\\r\\n\\r\\n")
s.recv(99)
"""


def test_requests_that_are_unparsable_or_unanswered_follow_the_rules(m, clean):
    client, path = m["client"], m["client"].dir / "failures.log"
    log = {"path": str(path), "logFormat": {"text": "%RESPONSE_CODE% %RESPONSE_FLAGS% %CEL(response.flags)%"}}
    rule = {
        "match": {"mode": "CLIENT"},
        "providers": [{"name": "failures"}],
        "filter": {"expression": "!has(response.code) || response.code == 400"},
    }
    m.apply(mesh_config({"extensionProviders": [{"name": "failures", "envoyFileAccessLog": log}]}))
    m.apply(telemetry("failures", {"accessLogging": [rule]}))
    client.http("http://bank:8081/")
    client.run(PYTHON, "-c", UNPARSABLE)
    client.http("http://bank:8081/delay/10", timeout=1)
    wait_until("both are logged", lambda: path.read_text().count("\n") >= 2)
    assert sorted(path.read_text().splitlines()) == [f"0 DC {1 << 14}", f"400 DPE {1 << 18}"]


def test_a_workload_has_a_log_of_its_own(m, clean):
    path = m["vault"].dir / "bank.json"
    m.apply(
        mesh_config(
            {
                "extensionProviders": [
                    {
                        "name": "bank-log",
                        "envoyFileAccessLog": {
                            "path": str(path),
                            "omitEmptyValues": True,
                            "logFormat": {
                                "labels": {
                                    "none": "%REQ(x-none)%",
                                    "path": "%REQ(:PATH)%",
                                    "status": "%RESPONSE_CODE%",
                                    "connection": "%CONNECTION_ID%",
                                    "trailer": "%TRAILER(x-none)%",
                                    "sent": "%UPSTREAM_WIRE_BYTES_SENT%",
                                    "took": "%COMMON_DURATION(US_TX_BEG:US_RX_END:ms)%",
                                }
                            },
                        },
                    }
                ]
            }
        )
    )
    assert not path.exists()  # the provider is not used yet
    m.apply(
        telemetry(
            "bank",
            {"selector": {"matchLabels": {"app": "bank"}}, "accessLogging": [{"providers": [{"name": "bank-log"}]}]},
            "default",
        )
    )
    m["client"].http("http://bank:8081/status/201")
    m["client"].http("http://safe:8082/")
    line = wait_until("there is a line", lambda: path.exists() and path.read_text())
    (reported,) = [json.loads(x) for x in line.splitlines()]
    assert reported.pop("connection") > 0 and reported.pop("sent") > 100 and reported.pop("took") >= 0
    assert reported == {"path": "/status/201", "status": 201}
    assert "/status/201" not in m["vault"].access_log.read_text()
    reported = json.loads(m["vault"].page("/config_dump")[1])["telemetry"]["services"]
    assert [x["logs"] for x in reported if x["workload"] == "bank"] == [[{"log": 1, "file": str(path)}]]


def test_a_log_shows_the_certificate_of_the_endpoint(m, clean):
    file = m["client"].dir / "certificates.log"
    form = (
        "%UPSTREAM_PEER_ISSUER%|%UPSTREAM_PEER_CERT_V_START(%Y)%|%UPSTREAM_METADATA(istio:workload)%|"
        "%UPSTREAM_PROTOCOL%|%UPSTREAM_SERVER_NAME%"
    )
    m.apply(
        mesh_config(
            {
                "extensionProviders": [
                    {"name": "certificates", "envoyFileAccessLog": {"path": str(file), "logFormat": {"text": form}}}
                ]
            }
        )
    )
    m.apply(
        telemetry(
            "certificates", {"accessLogging": [{"match": {"mode": "CLIENT"}, "providers": [{"name": "certificates"}]}]}
        )
    )
    rule = {
        "host": "bank",
        "trafficPolicy": {"connectionPool": {"http": {"maxRequestsPerConnection": 1}}},
    }  # older connections do not have it
    m.apply(
        json.dumps(
            {
                "apiVersion": "networking.istio.io/v1",
                "kind": "DestinationRule",
                "metadata": {"name": "bank"},
                "spec": rule,
            }
        )
    )

    def line():
        m["client"].http("http://bank:8081/")
        return file.exists() and next((x for x in file.read_text().splitlines() if not x.startswith("-|")), None)

    issuer, year, who, protocol, name = wait_until("there is a line", line).split("|")
    assert "CN=" in issuer and re.fullmatch(r"20\d\d", year) and protocol.startswith("HTTP/")
    assert who.startswith("bank;default;bank;") and name == "outbound_.8081_._.bank.default.svc.cluster.local"


def test_a_log_shows_the_certificate_of_the_client(m, clean):
    file = m["vault"].dir / "clients.log"
    form = (
        "%DOWNSTREAM_PEER_ISSUER%|%DOWNSTREAM_PEER_CERT_V_END(%Y)%|%DOWNSTREAM_PEER_SERIAL%|"
        "%DOWNSTREAM_PEER_CERT%|%DOWNSTREAM_PEER_URI_SAN%"
    )
    m.apply(
        mesh_config(
            {
                "extensionProviders": [
                    {"name": "clients", "envoyFileAccessLog": {"path": str(file), "logFormat": {"text": form}}}
                ]
            }
        )
    )
    m.apply(
        telemetry("clients", {"accessLogging": [{"match": {"mode": "SERVER"}, "providers": [{"name": "clients"}]}]})
    )
    rule = {
        "host": "bank",
        "trafficPolicy": {"connectionPool": {"http": {"maxRequestsPerConnection": 1}}},
    }  # older connections do not have it
    m.apply(
        json.dumps(
            {
                "apiVersion": "networking.istio.io/v1",
                "kind": "DestinationRule",
                "metadata": {"name": "bank"},
                "spec": rule,
            }
        )
    )

    def line():
        m["client"].http("http://bank:8081/")
        return file.exists() and next((x for x in file.read_text().splitlines() if not x.startswith("-|")), None)

    issuer, year, serial, pem, who = wait_until("there is a line", line).split("|")
    assert (
        "CN=" in issuer
        and re.fullmatch(r"20\d\d", year)
        and re.fullmatch(r"[0-9a-f]+", serial)
        and who.startswith("spiffe://")
    )
    assert pem.startswith("-----BEGIN%20CERTIFICATE-----")


def test_a_provider_that_does_not_exist_is_named_at_apply(m, clean):
    done = m.apply(telemetry("mistyped", {"accessLogging": [{"providers": [{"name": "envoi"}]}]}))
    reported = (
        done.stdout
        + done.stderr
        + wait_until("the agent says so", lambda: (lambda t: t if "envoi" in t else None)(m["client"].agent.text()))
    )
    assert 'access logs go to the provider "envoi", but' in reported


def test_what_cannot_be_worked_out_is_rejected(m):
    done = m.apply_raw(telemetry("bad", {"accessLogging": [{"filter": {"expression": "request.colour == 'red'"}}]}))
    assert (
        done.returncode != 0
        and "WEFT1601" in done.stderr + done.stdout
        and "request.colour" in done.stderr + done.stdout
    )


def test_applications_are_shown_among_the_agents_metrics(m, clean):
    page = '# TYPE orders_total counter\norders_total{kind="new"} 7\nprocess_open_fds 3\n<oops>\n'
    h = m.host("shop")
    (h.dir / "metrics").write_text(page)
    h.start("pages", "/usr/bin/python3", "-m", "http.server", "-d", str(h.dir), "9100")
    h.service("shop", 8080, protocol="http", metrics="9100/metrics").app("shop", 8080, APP, NAME="shop").join()
    text = wait_until(
        "they are there", lambda: (lambda t: t if "orders_total{" in t else None)(h.page("/stats/prometheus")[1])
    )
    assert 'orders_total{kind="new",namespace="default",service="shop"} 7' in text
    assert (
        text.count("# TYPE process_open_fds gauge") == 1
        and 'process_open_fds{namespace="default",service="shop"} 3' in text
    )
    assert "oops" not in text and "weft_revision" in text and "orders_total" not in h.metrics()
    assert "weft_scrape_lines_dropped_total 1" in h.page("/stats/prometheus")[1]
    m.apply(mesh_config({"enablePrometheusMerge": False}))
    assert "orders_total" not in h.page("/stats/prometheus")[1]


def test_openmetrics_is_served_on_request(m):
    text = (
        m["client"]
        .curl(
            "-H",
            "Accept: application/openmetrics-text;version=1.0.0,text/plain;q=0.5",
            "-w",
            "%{content_type}",
            "http://127.0.0.1:15020/metrics",
        )
        .stdout
    )
    assert text.endswith("# EOF\napplication/openmetrics-text; version=1.0.0; charset=utf-8")
    assert "# TYPE istio_requests counter" in text and "istio_requests_total{" in text


@pytest.fixture(scope="module")
def scraped(m):
    """The server with a metrics address, and an agent that others can scrape."""
    ini = m.control.config / "server.ini"
    ini.write_text(ini.read_text().replace("[server]\n", "[server]\nmetrics = 0.0.0.0:15014\n", 1))
    m.server_process.stop()
    m.start_server()
    h = (
        m.host("open")
        .settings(metrics="0.0.0.0:15020")
        .service("open", 8080, protocol="http")
        .app("open", 8080, APP, NAME="open")
        .join()
    )
    m.wait_synced()
    return h


def test_prometheus_elsewhere_reads_the_server_with_its_token(m, scraped, clean):
    m.apply(telemetry("counted", {}))
    token = (m.control.state / "metrics.token").read_text().strip()
    ca = m.control.state / "ca" / "root.crt"
    url = f"https://{m.control.ip4}:15014"
    out = m["outsider"]

    def ask(path, *more):
        return out.curl("--cacert", str(ca), "-w", "%{http_code}", *more, url + path).stdout

    assert ask("/metrics").endswith("401") and ask("/metrics", "-H", "Authorization: Bearer wrong").endswith("401")
    good = "-H", f"Authorization: Bearer {token}"
    text = ask("/metrics", *good)
    assert (
        text.endswith("200")
        and re.search(r'^pilot_k8s_cfg_events{type="\w+",event="add"} \d', text, re.M)
        and "pilot_proxy_convergence_time_bucket" in text
    )
    targets = wait_until("the agent is listed", lambda: json.loads(ask("/targets", *good)[:-3]))
    assert targets == [
        {"targets": [f"{scraped.ip4}:15020"], "labels": {"__metrics_path__": "/stats/prometheus", "host": "open"}}
    ]
    assert ask("/v1/hosts", *good).endswith("404")
    assert (m.control.state / "metrics.token").stat().st_mode & 0o777 == 0o600


def test_lines_go_to_a_collector_as_log_records(m, clean, npm_modules):  # noqa: F811
    h = m.host("collector").service("otlp", 4317, protocol="grpc").service("posted", 9411, protocol="http")
    file = h.dir / "told.json"
    node(h, MOCKS / "collector.js", 4317, 9411, file, port=9411)
    h.join()
    form = {
        "text": "%REQ(:METHOD)% %REQ(:PATH)%",
        "labels": {"status": "%RESPONSE_CODE%", "tls": "%UPSTREAM_TLS_VERSION%"},
    }
    posted = {"service": "posted.default.svc.cluster.local", "port": 9411, "logName": "mesh", "logFormat": form}
    m.apply(
        mesh_config(
            {
                "extensionProviders": [
                    {
                        "name": "otel",
                        "envoyOtelAls": {
                            "service": "otlp.default.svc.cluster.local",
                            "port": 4317,
                            "logName": "mesh",
                            "logFormat": form,
                        },
                    },
                    {"name": "post", "envoyOtelAls": {**posted, "http": {"path": "/v1/logs"}}},
                    {
                        "name": "json",
                        "envoyOtelAls": {
                            **posted,
                            "http": {
                                "path": "/v1/logs",
                                "headers": [{"name": "content-type", "value": "application/json"}],
                            },
                        },
                    },
                ]
            }
        )
    )
    m.apply(
        telemetry(
            "records",
            {
                "accessLogging": [
                    {"match": {"mode": "CLIENT"}, "providers": [{"name": n} for n in ("otel", "post", "json")]}
                ]
            },
        )
    )
    m["client"].http("http://bank:8081/status/418")

    def records():
        for reported in map(json.loads, file.read_text().splitlines() if file.exists() else []):
            for resource in reported["message"]["resourceLogs"]:
                for record in resource["scopeLogs"][0]["logRecords"]:
                    yield reported["way"], texts(resource["resource"]["attributes"]), record["body"][
                        "stringValue"
                    ], texts(record["attributes"])

    def texts(pairs):
        return {x["key"]: x["value"]["stringValue"] for x in pairs}

    for way in ("grpc logs", "http logs", "json http logs"):
        reported = wait_until(
            f"there is a record by {way}",
            lambda: next((x[1:] for x in records() if x[0] == way and "/status/418" in x[2]), None),
        )
        assert reported == (
            {"service.name": "client", "host.name": "client", "log_name": "mesh"},
            "GET /status/418",
            {"status": "418", "tls": "TLSv1.3"},
        )
