"""Firewalls of Debian that refuse all that is not admitted, set up as their manuals say: they admit the service's port
and DNS, and know nothing of weft."""

import json

import pytest
from conftest import APP
from machine import Site
from mesh import Mesh, wait_until

# In and out. 15012 is the server's port.
UFW = """ufw default deny incoming
ufw default deny outgoing
ufw allow in 22/tcp
ufw allow in 8080/tcp
ufw allow out 53
ufw allow out 8080/tcp
ufw allow out 15012/tcp
ufw --force enable"""
FIREWALLD = """firewall-cmd -q --permanent --add-port=8080/tcp
firewall-cmd -q --permanent --new-policy=out
firewall-cmd -q --permanent --policy=out --add-ingress-zone=HOST
firewall-cmd -q --permanent --policy=out --add-egress-zone=ANY
firewall-cmd -q --permanent --policy=out --set-target=DROP
firewall-cmd -q --permanent --policy=out --add-service=dns
firewall-cmd -q --permanent --policy=out --add-protocol=ipv6-icmp
firewall-cmd -q --permanent --policy=out --add-port=8080/tcp
firewall-cmd -q --permanent --policy=out --add-port=15012/tcp
firewall-cmd -q --reload"""
WAYS = {"ufw": (UFW, "ufw reload"), "firewalld": (FIREWALLD, "firewall-cmd --reload")}


@pytest.fixture(scope="module", params=list(WAYS))
def m(request):
    """web has the firewall, a service at 8080 and a program at 9090."""
    with Site() as site:
        site.server()
        for name in ("shop", "outsider"):
            Mesh.host(site, name).app(name, 8080, APP, NAME=name).app("closed", 9090, APP, NAME=name)
        web = site.host("web").install(request.param)
        web.app("web", 8080, APP, NAME="web").app("closed", 9090, APP, NAME="closed")
        commands, web.reload = WAYS[request.param]
        for line in commands.splitlines():
            web.must(*line.split())
        site.before = reached(site)
        site["shop"].service("shop", 8080, protocol="http").join()
        web.service("web", 8080, protocol="http").join()
        yield site


def reached(m):
    """What gets through, in and out."""
    web, outsider = m["web"], m["outsider"]
    return {
        "service": outsider.http(f"http://{web.ip4}:8080/").status,
        "service by IPv6": outsider.http(f"http://[{web.ip6}]:8080/").status,
        "program": outsider.http(f"http://{web.ip4}:9090/", timeout=1).status,
        "name": web.resolve("outside.test"),
        "call": web.http(f"http://{outsider.ip4}:8080/").status,
        "other call": web.http(f"http://{outsider.ip4}:9090/", timeout=1).status,
    }


@pytest.fixture(params=["nftables", "iptables"])
def each(m, request):
    """By each way to capture."""
    web = m["web"]
    if web.status()["captureBackend"] != request.param:
        web.settings(capture=request.param)
        web.must("systemctl", "restart", "weft-agent")
    yield m


def test_what_it_admits_gets_through_and_nothing_else(each):
    m, web, shop = each, each["web"], each["shop"]
    assert m.before == {
        "service": 200,
        "service by IPv6": 200,
        "program": 0,
        "name": ["10.77.0.254"],
        "call": 200,
        "other call": 0,
    }
    m.wait_service(shop, "http://web:8080/")
    m.wait_service(web, "http://shop:8080/")
    assert reached(m) == m.before
    for port in (15001, 15006, 15053):
        assert m["outsider"].http(f"http://{web.ip4}:{port}/", timeout=1).status == 0


def test_it_may_load_its_rules_again(each):
    m, web = each, each["web"]
    web.must(*web.reload.split())
    wait_until("all is as before", lambda: reached(m) == m.before)
    m.wait_service(m["shop"], "http://web:8080/")
    m.wait_service(web, "http://shop:8080/")


def test_doctor_agrees_with_it_and_its_advice_admits_a_member(m):
    def finding():
        return next(f for f in json.loads(web.weft("doctor", "-o", "json").stdout)["findings"] if f["id"] == "firewall")

    def is_admitted():
        return shop.http(f"http://{web.ip4}:8080/", timeout=1).status == 200

    def change(by_ufw, by_firewalld):
        web.must(*(by_ufw if web.reload.startswith("ufw") else by_firewalld))

    def rich_rule(verb, source):
        rule = f"rule family=ipv4 source address={source} port port=8080 protocol=tcp accept"
        return "firewall-cmd", f"--{verb}-rich-rule={rule}"

    web, shop = m["web"], m["shop"]
    wait_until("it knows the member", lambda: web.status()["memberSample"] == [shop.ip4])
    assert finding()["severity"] == "ok"
    change("ufw delete allow in 8080/tcp".split(), ("firewall-cmd", "--remove-port=8080/tcp"))
    change("ufw allow from 192.0.2.0/24 to any port 8080".split(), rich_rule("add", "192.0.2.0/24"))
    wait_until("the member is refused", lambda: not is_admitted())
    assert finding()["severity"] == "skipped" and f"if {shop.ip4} is to call it" in finding()["remedy"]
    change("ufw delete allow from 192.0.2.0/24 to any port 8080".split(), rich_rule("remove", "192.0.2.0/24"))
    refusal = finding()
    assert refusal["severity"] == "warning" and f"not let in from {shop.ip4}" in refusal["text"]

    change(f"ufw allow from {shop.ip4}".split(), rich_rule("add", shop.ip4))
    wait_until("its address is admitted", is_admitted)
    assert finding()["severity"] == "ok"
    change(f"ufw delete allow from {shop.ip4}".split(), rich_rule("remove", shop.ip4))
    wait_until("it is refused again", lambda: not is_admitted())

    web.must(*refusal["remedy"].split(",")[0].split())
    wait_until("the advice admits it", is_admitted)
    assert finding()["severity"] == "ok"
