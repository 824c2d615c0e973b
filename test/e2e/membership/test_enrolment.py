"""Who gets in: hosts that an operator approves, tokens from where a unit has them, one of many that want the same
token."""

import concurrent.futures

import pytest
from faults import Key, Lone, join_request
from mesh import binary, wait_until


@pytest.fixture
def host(empty):
    return empty.host(f"h{empty.number + 1}")


def row(m, name):
    return next((h for h in m.api("GET", "/v1/hosts")[1]["items"] if h["name"] == name), None)


def weft(m, *argv, code=0, says=""):
    done = m.control.weft(*argv)
    assert done.returncode == code and says in done.stdout + done.stderr, (
        argv,
        done.returncode,
        done.stdout,
        done.stderr,
    )
    return done.stdout.strip()


def ask(m, host, token):
    """A join that waits for an operator."""
    join = host.start("join", binary(), "join", "--name", host.name, token)
    wait_until("it waits", lambda: f"weft host approve {host.name}" in join.text())
    assert row(m, host.name)["state"] == "pending"
    return join


def test_a_host_waits_until_it_is_approved(empty, host):
    token = weft(empty, "token", "create", "--approval", "--service", "other")
    join = ask(empty, host, token)
    weft(empty, "status", says=f"weft host approve {host.name}")
    weft(empty, "host", "approve", host.name, "web", says="may offer default/web")
    wait_until("the join is over", lambda: not join.alive())
    assert join.popen.returncode == 0 and "joined." in join.text(), join.text()
    host.service("web", 8080).start_agent()
    wait_until("it is offered", lambda: row(empty, host.name)["services"] == ["default/web"])
    weft(empty, "host", "approve", host.name, code=5, says="is a member already")
    weft(empty, "host", "refuse", host.name, code=5, says="does not wait for an approval")


def test_a_host_is_refused_and_one_that_gave_up_may_go_on_waiting(empty, host):
    token = weft(empty, "token", "create", "--approval")
    done = host.weft("join", "--name", host.name, "--wait", "1ms", token)
    assert done.returncode == 8 and "nobody has approved" in done.stderr, done
    join = ask(empty, host, token)
    weft(empty, "host", "refuse", host.name)
    wait_until("the join is over", lambda: not join.alive())
    assert join.popen.returncode == 6 and "was not approved" in join.text(), join.text()
    assert not row(empty, host.name) and not (host.state / "agent" / "agent.json").exists()


def test_a_token_comes_from_a_credential_of_the_unit(empty, host):
    credentials = host.dir / "credentials"
    credentials.mkdir()
    (credentials / "weft.join-token").write_text(empty.token() + "\n")
    done = host.run(binary(), "join", "--name", host.name, env={"CREDENTIALS_DIRECTORY": str(credentials)})
    assert done.returncode == 0, done.stderr


def test_limits_of_a_token_are_listed(empty, host):
    token = weft(
        empty, "token", "create", "--approval", "--remove-after", "2h", "--from", "10.0.0.0/8", "--service", "web"
    )
    listed = next(t for t in empty.api("GET", "/v1/tokens")[1]["items"] if t["id"] == token.split(".")[2])
    assert (listed["approval"], listed["removeAfterSeconds"], listed["from"], listed["services"]) == (
        True,
        7200,
        ["10.0.0.0/8"],
        ["default/web"],
    )
    weft(empty, "token", "create", "--remove-after", "1s", code=4, says="at least 10s")
    weft(empty, "token", "create", "--remove-after", "soon", code=4, says="is not a duration")


def test_of_64_hosts_that_want_a_token_of_one_use_one_gets_in():
    with Lone() as s:
        assert s.init().returncode == 0
        s.start()
        token = s.api("POST", "/v1/tokens", {"uses": 1})[1]["token"]
        keys = [Key(s.dir, f"host-{i}") for i in range(16)]  # of each, four calls: who has lost the answer asks again
        with concurrent.futures.ThreadPoolExecutor(64) as pool:
            answers = list(
                pool.map(
                    lambda i: s.tls("POST", "/v1/join", join_request(token, f"host-{i % 16}", keys[i % 16].csr)),
                    range(64),
                )
            )
        assert len({a["hostId"] for status, a in answers if status == 200}) == 1, answers
        assert all(status in (200, 403, 429) for status, _ in answers)
        assert len(s.api("GET", "/v1/hosts")[1]["items"]) == 1


def test_a_join_with_two_kinds_of_token_is_refused():
    with Lone() as s:
        assert s.init().returncode == 0
        s.start()
        request = join_request(s.api("POST", "/v1/tokens", {"uses": 1})[1]["token"], "web", Key(s.dir, "web").csr)
        for other in ({"provider": "cloud", "idToken": "x"}, {"idToken": "x"}):
            status, answer = s.tls("POST", "/v1/join", request | other)
            assert status == 422 and "give either token and secret" in str(answer), answer
        assert s.tls("POST", "/v1/join", request)[0] == 200


def test_a_host_joins_by_a_bundle_without_a_connection(empty, host):
    bundle = empty.control.dir / "host.bundle"
    weft(empty, "host", "bundle", host.name, bundle, "--address", "web", code=4, says="is not an IP address")
    weft(empty, "host", "bundle", host.name, bundle, "--address", host.ip4, "--service", "web", says="is a member")
    weft(empty, "host", "bundle", "other", bundle, "--address", host.ip4, code=5, says="exists already")
    assert bundle.stat().st_mode & 0o777 == 0o600
    host.run("ip", "link", "set", "eth0", "down")
    done = host.run(binary(), "join", "--bundle", "-", text=bundle.read_text())
    assert done.returncode == 0 and "joined." in done.stdout, done
    host.run("ip", "link", "set", "eth0", "up")
    host.service("web", 8080).start_agent()
    wait_until("it is offered", lambda: row(empty, host.name)["services"] == ["default/web"])
    done = host.run(binary(), "join", "--again", "--bundle", "-", text='{"key":"x"}')
    assert done.returncode == 4 and "not a bundle" in done.stderr, done
