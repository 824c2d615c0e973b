"""A host becomes a member by a token; what is wrong with a token gets one clear error and changes nothing."""

import base64
import hashlib
import json
import os
import re
import subprocess

import pytest
from conftest import APP
from link import Link
from mesh import NETNS_ETC, PORT, Mesh, binary, skip_without, wait_until


@pytest.fixture
def host(empty):
    """A fresh host; joined by the test or not."""
    return empty.host(f"h{empty.number + 1}")


def unbase64(text):
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


def forge(token, pin=None, secret=None, endpoint=None):
    """A token with another part and the right checksum: what a person with intent would make, not a slip of the hand."""
    _, old_pin, ident, old_secret, old_endpoint = token.split(".", 4)
    pin, secret, endpoint = pin or unbase64(old_pin), secret or unbase64(old_secret)[:16], endpoint or old_endpoint
    digest = hashlib.sha256(b"weft1" + pin).digest()
    for part in (ident.encode(), secret, *[x for e in endpoint.split(",") for x in (b",", e.encode())]):
        digest = hashlib.sha256(digest + part).digest()

    def text(b):
        return base64.urlsafe_b64encode(b).decode().rstrip("=")
    return f"weft1.{text(pin)}.{ident}.{text(secret + digest[:2])}.{endpoint}"


def refused(host, token, *flags):
    """Join with a bad token: the CompletedProcess. The host must have kept nothing but perhaps its own key."""
    hosts = len(host.mesh.api("GET", "/v1/hosts")[1]["items"])
    done = host.weft("join", "--name", host.name, *flags, token)
    assert done.returncode not in (0, 1), done.stdout
    assert done.stderr.startswith("weft: ") and done.stderr.count("\n") == 1, done.stderr
    assert not (host.state / "agent" / "agent.json").exists()
    assert not (host.state / "agent" / "host.crt").exists()
    assert len(host.mesh.api("GET", "/v1/hosts")[1]["items"]) == hosts
    return done


def test_join_gives_an_identity_and_leaves_no_secret(empty, host):
    token = empty.token()
    done = host.weft("join", "--name", host.name, token)
    assert done.returncode == 0, done.stderr
    assert "pin matches" in done.stdout and f"(name {host.name})" in done.stdout
    agent = host.state / "agent"
    assert (agent / "host.key").stat().st_mode & 0o777 == 0o600
    assert json.loads((agent / "agent.json").read_text())["name"] == host.name
    secret = token.split(".")[3]
    for f in agent.iterdir():
        assert secret not in f.read_text(), f
    assert any(h["name"] == host.name and h["state"] == "active" for h in empty.api("GET", "/v1/hosts")[1]["items"])


def test_a_new_host_is_ready_only_when_it_has_its_certificates(empty, host):
    """They need a second connection to the server, so on a long path they come well after the configuration."""
    Link(host).set(rtt_ms=200)
    host.join()
    certificates = json.loads(host.page("/certs")[1])["certificates"]
    assert len(certificates) == 2 and all("serial" in c for c in certificates), certificates
    host.agent.stop()


def test_a_request_for_certificates_that_hangs_delays_readiness_only_until_it_fails(empty, host):
    host.join(start=False)
    one_connection = f"tcp dport {PORT} tcp flags syn limit rate over 1/day burst 1 packets drop"
    rules = f"table inet one {{ chain out {{ type filter hook output priority 0; {one_connection}; }}; }}"
    assert host.run("nft", rules).returncode == 0
    host.start_agent(ready=False)
    wait_until("it says what it waits for", lambda: host.page("/readyz") == (503, "no certificates yet\n"))
    shown = host.weft("status").stdout
    assert "it has no certificates yet" in shown and "no configuration" not in shown, shown
    host.wait_ready(60)
    assert host.run("nft", "delete table inet one").returncode == 0
    wait_until("it has them", lambda: all("serial" in c for c in json.loads(host.page("/certs")[1])["certificates"]), 60)
    host.agent.stop()


def test_the_token_comes_from_a_file_or_standard_input(empty, host):
    done = host.run(binary(), "join", "--name", host.name, "--token-file", "-", text=empty.token() + "\n")
    assert done.returncode == 0, done.stderr


def test_wrong_pin_sends_nothing(empty, host):
    token = empty.token()
    assert forge(token) == token
    before = empty.api("GET", "/metrics")[1]
    done = refused(host, forge(token, pin=bytes(32)))
    assert "pin" in done.stderr
    joins = r'weft_joins_total\{result="refused"\} (\d+)'
    assert re.search(joins, before)[1] == re.search(joins, empty.api("GET", "/metrics")[1])[1]  # nobody asked the server


def test_cut_token(empty, host):
    token = empty.token()
    for end in (5, 20, len(token.rsplit(".", 4)[0]) - 3):
        done = refused(host, token[:end])
        assert done.returncode == 4 and "token" in done.stderr


def test_wrong_secret(empty, host):
    done = refused(host, forge(empty.token(), secret=bytes(16)))
    assert done.returncode == 6 and "copy the whole token" in done.stderr


def test_expired_token(empty, host):
    token = empty.token(ttl="1s")
    ident = token.split(".")[2]

    def over():
        return any(t["id"] == ident and t["state"] == "expired" for t in empty.api("GET", "/v1/tokens")[1]["items"])
    wait_until("the token expires", over)
    done = refused(host, token)
    assert done.returncode == 6 and "expired" in done.stderr and "make a new one" in done.stderr


def test_used_token(empty, host):
    token = empty.token()
    host.join(token, start=False)
    second = empty.host(f"h{empty.number + 1}")
    done = refused(second, token)
    assert done.returncode == 6 and "used already" in done.stderr


def test_a_lost_answer_costs_nothing(empty, host):
    token = empty.token()
    host.join(token, start=False)
    first = json.loads((host.state / "agent" / "agent.json").read_text())["hostId"]
    (host.state / "agent" / "agent.json").unlink()  # as if the answer had never come
    host.join(token, start=False)
    assert json.loads((host.state / "agent" / "agent.json").read_text())["hostId"] == first


def test_revoked_token(empty, host):
    token = empty.token()
    done = empty.control.weft("token", "revoke", token.split(".")[2])
    assert done.returncode == 0, done.stderr
    done = refused(host, token)
    assert done.returncode == 6 and "revoked" in done.stderr


def test_token_of_another_address_range(empty, host):
    done = refused(host, empty.token(**{"from": "10.99.0.0/16"}))
    assert done.returncode == 6 and "may not be used from" in done.stderr
    host.join(empty.token(**{"from": f"10.99.0.0/16,{host.ip4}/32"}), start=False)


def test_a_taken_name_is_refused(empty, host):
    host.join(start=False)
    second = empty.host(f"h{empty.number + 1}")
    second.name = host.name
    done = refused(second, empty.token())
    assert done.returncode == 5 and "is taken" in done.stderr


def membership(host):
    return {f.name: f.read_bytes() for f in (host.state / "agent").iterdir()}


def test_a_member_does_not_join_twice_by_mistake(empty, host):
    host.join(start=False)
    before, token = membership(host), empty.token()
    for says, *argv in (
        ("of another mesh", forge(token, pin=bytes(32))),
        (f"named {host.name}", "--name", "other", token),
        (f"at {host.ip4}", "--address", "10.77.0.249", token),
    ):
        done = host.weft("join", *argv)
        assert done.returncode == 5 and "member already" in done.stderr and says in done.stderr, done
    assert membership(host) == before


def test_a_playbook_repeats_the_join(empty, host):
    token, fresh = empty.token(), empty.token()
    join = "join", "--name", host.name.upper(), "--service", "web:8080", "--service", "shop/db:5432:tcp"
    assert host.weft(*join, token).returncode == 0
    before = membership(host)
    for again in (token, fresh):
        done = host.weft(*join, again)
        assert done.returncode == 0 and f"member already, as {host.name}" in done.stdout, done
        assert "warning" not in done.stdout and "services.d" not in done.stdout
    done = host.weft(*join, forge(token, endpoint=f"{empty.control.ip4}:15999"))
    assert done.returncode == 0 and "not confirmed" in done.stdout, done
    assert membership(host) == before
    assert "2 services" in host.weft("service", "check").stdout
    done = host.weft("join", "--service", "web:8081", token)
    assert done.returncode == 5 and "web.ini" in done.stderr, done

    assert empty.control.weft("host", "remove", host.name).returncode == 0
    assert host.weft(*join, token).returncode == 6  # it is no member, and this token is used
    assert host.weft(*join, fresh).returncode == 0
    assert host.name in empty.control.weft("get", "hosts").stdout


def test_what_the_agent_would_refuse_does_not_spend_the_token(empty, host):
    token = empty.token()
    for says, *argv in (
        ("NAME:PORT", "--service", "web"),
        ("NAME:PORT", "--service", "../web:80"),
        ("22", "--service", "login:22"),
        ("smtp", "--service", "web:8080:smtp"),
        ("twice", "--service", "web:8080", "--service", "web:8081"),
        ("--service: service api: its port", "--service", "web:8080", "--service", "api:8080"),
        ("--start", "--start"),  # the unit has other folders
    ):
        done = host.weft("join", "--name", host.name, *argv, token)
        assert done.returncode == 4 and says in done.stderr, done
    assert not list(host.config.glob("services.d/*")) and not (host.state / "agent").exists()
    done = host.weft("join", "--name", "web_01", token)
    assert done.returncode == 4 and "--name" in done.stderr, done
    host.join(token, start=False)


def test_no_server_there(empty, host):
    done = refused(host, forge(empty.token(), endpoint=f"{empty.control.ip4}:15999"), "--wait", "1ms")
    assert done.returncode == 3


def test_a_join_waits_for_a_server_that_is_away():
    """The shared server would await the hosts of other tests, which have just joined and run no agent."""
    with Mesh() as mesh:
        mesh.server()
        host, token = mesh.host("early"), mesh.token()
        mesh.server_process.stop()
        join = host.start("join", binary(), "join", "--name", host.name, token)
        wait_until("it waits", lambda: "waiting" in join.text())
        mesh.start_server()
        wait_until("it ends", lambda: not join.alive())
        assert join.popen.returncode == 0 and "joined." in join.text(), join.text()


def test_tokens_are_listed_without_their_secrets(empty, host):
    token = empty.token()
    done = empty.control.weft("token", "list")
    assert done.returncode == 0 and token.split(".")[2] in done.stdout and token.split(".")[3] not in done.stdout


def test_an_agent_before_joining_says_what_to_do(empty, host):
    done = host.weft("agent", "run")
    assert done.returncode == 7 and "weft join" in done.stderr


def test_another_user_is_told_so_and_not_that_the_host_is_no_member(empty, host):
    skip_without("root")
    h = host
    h.join(start=False)
    os.chmod(empty.dir, 0o711)
    os.chmod(h.state, 0o700)
    done = h.run("setpriv", "--reuid=65533", "--regid=65533", "--clear-groups", binary(), "agent", "run")
    assert done.returncode == 6 and "user 65533 may not read" in done.stderr and "no member" not in done.stderr, done


def test_a_server_is_found_by_any_address_of_its_name(empty, host):
    """Its name has three: nothing answers at two of them."""
    h = host
    addresses = ["fd77::250", "10.77.0.250", empty.control.ip4]
    (NETNS_ETC / h.ns / "hosts").write_text("127.0.0.1 localhost\n" + "".join(f"{a} control.test\n" for a in addresses))
    done = h.weft("join", "--name", h.name, forge(empty.token(), endpoint=f"control.test:{PORT}"))
    assert done.returncode == 0, done
    h.start_agent()
    wait_until("it has a session", lambda: h.status()["link"]["connected"])


def test_a_second_agent_names_the_first(empty, host):
    host.join()
    done = host.weft("agent", "run")
    assert done.returncode == 5 and f"an agent runs on this host already (process {host.agent.pid}," in done.stderr, done


def test_a_host_may_have_no_ipv6_on_its_loopback(empty, host):
    host.run("sysctl", "-qw", "net.ipv6.conf.lo.disable_ipv6=1")
    host.service("alone", 8080).join()
    wait_until("its own name is known", lambda: host.resolve("alone"))
    assert host.resolve("alone", 6) == []


def test_a_service_outside_the_grants_is_refused_alone(empty, host):
    host.service("allowed", 8080, protocol="http").app("allowed", 8080, APP)
    host.service("treasure", 8081, protocol="http").app("treasure", 8081, APP)
    host.join(services="allowed")
    by_name = {}

    def told():
        by_name.update({s["name"]: s for s in host.status()["services"]})
        return by_name["treasure"]["refused"]
    wait_until("the agent knows", told)
    assert not by_name["allowed"]["refused"]
    assert "treasure" in host.agent.text() and "service is not offered" in host.agent.text()
    names = [s["name"] for s in empty.api("GET", "/v1/services")[1]["items"]]
    assert "allowed" in names and "treasure" not in names
    certs = json.loads(host.page("/certs")[1])["certificates"]
    assert not any("treasure" in c["identity"] and "serial" in c for c in certs)
    host.agent.stop()


def test_a_name_that_a_policy_admits_is_refused_until_the_policy_goes(empty, host):
    rules = [{"from": [{"source": {"serviceAccounts": ["billing"]}}]}]
    empty.apply(json.dumps({"apiVersion": "security.istio.io/v1", "kind": "AuthorizationPolicy", "metadata": {"name": "callers"},
                            "spec": {"selector": {"matchLabels": {"app": "orders"}}, "rules": rules}}), sync=False)
    host.service("billing", 8080, protocol="http").join(token=empty.token())
    assert "AuthorizationPolicy default/callers mentions that name" in host.said_by_join
    assert f"weft host grant {host.name} default/billing" in host.said_by_join
    wait_until("the agent knows", lambda: host.status()["services"][0]["refused"])
    empty.delete("authorizationpolicy", "callers", sync=False)
    wait_until("the name is free", lambda: not host.status()["services"][0]["refused"])
    host.agent.stop()


def test_a_service_that_belongs_to_another_account_may_not_be_taken_over(empty, host):
    host.service("owned", 8080, protocol="http").app("owned", 8080, APP)
    host.join(services="owned")
    wait_until("it is offered", lambda: any(s["name"] == "owned" for s in empty.api("GET", "/v1/services")[1]["items"]))
    thief = empty.host(f"h{empty.number + 1}")
    thief.service("owned", 8080, protocol="http", account="thief").app("owned", 8080, APP)
    thief.join()
    states = {}

    def told():
        states.update({s["name"]: s["refused"] for s in thief.status()["services"]})
        return states["owned"]
    wait_until("the second host is refused", told)
    host.agent.stop()
    thief.agent.stop()


def test_an_ejected_host_is_out_at_once(empty, host):
    host.service("soongone", 8080, protocol="http").app("soongone", 8080, APP)
    host.join()
    wait_until("it is connected", lambda: host.status()["link"]["connected"])
    done = empty.control.weft("host", "eject", host.name)
    assert done.returncode == 0, done.stderr
    wait_until("its session is closed", lambda: not host.status()["link"]["connected"])
    wait_until("its service is withdrawn", lambda: not any(
        e["endpoints"] for e in empty.api("GET", "/v1/endpoints")[1]["items"] if "soongone" in e["service"]))
    host.agent.stop()
    done = host.weft("join", "--again", "--name", host.name, empty.token())
    assert done.returncode == 6 and "ejected" in done.stderr


@pytest.mark.parametrize(
    "argv, message",
    [
        (["TOKEN", "--config-dir", "etc"], "--config-dir has no effect without --service"),
        (["--bundle", "file", "--token-file", "file"], "only one of TOKEN"),
        (["TOKEN", "--token-file", "file"], "only one of TOKEN"),
    ],
)
def test_arguments_that_do_not_go_together_are_a_usage_error(tmp_path, argv, message):
    command = [binary(), "join", *argv, "--state-dir", tmp_path]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 2 and message in done.stderr, done
