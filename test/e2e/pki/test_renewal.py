"""Years pass: the authority renews itself, backups are made, and what needs a person says so in time."""

import contextlib
import json
import re
import shutil
import sqlite3
import time

import pytest
from clocks import Clock
from cluster import Cluster, must
from conftest import APP
from fixtures.documents import STRICT
from mesh import Failed, Mesh, ask, wait_until

URL = "http://web:8080/"
STEP_DAYS = 73  # certificates last 90 days here


def status(host):
    return json.loads(host.weft("status", "-o", "json").stdout)


def said(host, part):
    return "\n".join(status(host)[part])


def metric(host, name):
    return int(re.search(rf"(?m)^{name} (\d+)", ask(host.socket, "GET", "/metrics")[1])[1])


def set_keys(host, **keys):
    ini = host.config / "server.ini"
    text = re.sub(rf"^({'|'.join(keys)}) =.*\n", "", ini.read_text(), flags=re.M)
    ini.write_text(text + "[server]\n" + "".join(f"{key} = {value}\n" for key, value in keys.items()))


def backups(host):
    return sorted(host.state.glob("backups/weft-*.backup"))


def latest(host):
    return host.state / "backups/latest.backup"


def files_with(host, key):
    """The files of a state folder that have the secret of this PEM file."""
    secret = key.read_text().splitlines()[1][12:48].encode()
    found = []
    for file in host.state.rglob("*"):
        with contextlib.suppress(FileNotFoundError, IsADirectoryError):
            found += [file] * (secret in file.read_bytes())
    return found


def member(mesh, name, clock, offers=None):
    """A jump of the clock would look like a worker that is late, so the host sheds no load."""
    host = mesh.host(name).settings(shed_load="off")
    host.env.update(clock.env)
    if offers:
        host.service(offers, 8080, protocol="http").app(offers, 8080, APP, NAME=name)
    return host.join(mesh.token(services=offers or name, removeAfter="2160h"))


# ---- backups ----


@pytest.fixture
def single():
    with Mesh() as m:
        m.clock = Clock(m.dir)
        m.host("control").env.update(m.clock.env)
        m.server()
        yield m


def restart(m, **keys):
    m.server_process.stop()
    set_keys(m.control, **keys)
    m.start_server()


def next_backup(m, hours):
    before = metric(m.control, "weft_backup_timestamp_seconds")
    m.clock.pass_time(hours)
    wait_until("a backup is made", lambda: metric(m.control, "weft_backup_timestamp_seconds") > before + 600)
    wait_until("older ones are deleted", lambda: backups(m.control)[-1].name in m.server_process.text())


def test_daily_backups_are_kept_and_lose_the_key_that_goes_offline(single):
    m, control, key = single, single.control, single.dir / "root.key"
    restart(m, keep_backups=2)
    assert status(control)["dailyBackups"] and metric(control, "weft_backup_timestamp_seconds") == 0
    for hours in 1, 25, 25:
        next_backup(m, hours)
    assert len(backups(control)) == 2 and not status(control)["problems"]
    assert abs(metric(control, "weft_backup_timestamp_seconds") - time.time() - 51 * 3600) < 600

    spare = m.host("spare")
    must(spare.weft("restore", backups(control)[-1]))
    assert "state folder" in control.weft("ca", "offline", control.state / "ca/root.key").stderr
    key.write_text("something else")
    assert control.weft("ca", "offline", key).returncode and key.read_text() == "something else"
    key.unlink()
    must(control.weft("ca", "offline", key))
    assert key.stat().st_mode & 0o777 == 0o600 and files_with(spare, key)
    wait_until("no file has the key", lambda: not files_with(control, key) and len(backups(control)) == 1, every=0.2)
    assert "the root's key is offline" in said(control, "notes")
    assert "without   root.key" in must(control.weft("backup", m.dir / "without.backup"))
    must(control.weft("ca", "rotate", "--root-key", key, "--wait"))
    assert not files_with(control, key)
    assert "on every server" in must(control.weft("ca", "online", key))
    assert "without" not in must(control.weft("backup", m.dir / "with.backup"))


def test_a_new_passphrase_brings_a_new_backup_and_a_warning_about_the_offline_key(single):
    m, control, key = single, single.control, single.dir / "root.key"
    old, new = m.dir / "old", m.dir / "new"
    old.write_text("correct horse")
    new.write_text("battery staple")
    restart(m, ca_passphrase_file=old)
    assert "present passphrase" in control.weft("ca", "offline", key).stderr
    next_backup(m, 1)
    m.server_process.stop()
    assert "a copy of the root's key" in control.weft("ca", "passphrase", "--new-file", new).stderr
    set_keys(control, ca_passphrase_file=new)
    m.start_server()
    wait_until("a backup follows", lambda: len(backups(control)) == 2)
    must(control.weft("ca", "rotate", "--root-key", key, "--passphrase-file", old))


def test_the_copy_of_a_backup_fails_aloud_and_is_tried_again(single):
    m, control, far = single, single.control, single.dir / "far"
    restart(m, backup_command=f'cp "$1" {far}/by-name && cat > {far}/by-input')
    wait_until("it is a problem", lambda: status(control)["problemCodes"] == ["backup-not-copied"])
    assert "No such file" in said(control, "problems") and len(backups(control)) == 1
    far.mkdir()
    m.clock.pass_time(hours=0.2)
    wait_until("it is recorded", lambda: metric(control, "weft_backup_copy_timestamp_seconds"))
    wait_until("it is no problem", lambda: not status(control)["problems"])
    assert len(backups(control)) == 1
    files = latest(control), far / "by-name", far / "by-input"
    wait_until("the newest is copied last", lambda: len({file.read_bytes() for file in files}) == 1)

    restart(m, backup_command=f"no-such-program | cat > {far}/empty")
    wait_until("a new command is tried at once", lambda: "no-such-program" in said(control, "problems"))
    set_keys(control, backup_command="true ; false")
    assert "would begin a comment" in control.weft("server", "run").stderr
    restart(m, backup_command="true")
    wait_until("it has run", lambda: "copied=1" in m.server_process.own_text())

    (control.state / "backups").rename(m.dir / "aside")
    (control.state / "backups").write_text("")
    m.clock.pass_time(hours=25)
    wait_until("a backup fails", lambda: status(control)["problemCodes"] == ["backup-failed"])


def entry(name):
    spec = {"hosts": [f"{name}.example"], "ports": [{"number": 80, "name": "http", "protocol": "HTTP"}]}
    head = {"apiVersion": "networking.istio.io/v1", "kind": "ServiceEntry", "metadata": {"name": name}}
    return json.dumps({**head, "spec": spec})


def rows(backup):
    """Without the rows that a mesh writes by itself."""
    with contextlib.closing(sqlite3.connect(f"file:{backup}?immutable=1", uri=True)) as db:
        found = [(bytes(key).decode(), value) for key, value in db.execute("SELECT CAST(key AS BLOB), value FROM kv")]
    return {key: value for key, value in found if not re.match("/(audit|backup/|away/|certs/|running)", key)}


def hurry(m, what, probe):
    """Let time pass in steps, for less than a minute."""
    for _ in range(5):
        m.clock.advance(10_000)
        with contextlib.suppress(Failed):
            return wait_until(what, probe, 0.5)
    return wait_until(what, probe)


def copy_to(m, far, command='cp "$1" {far}/.new && mv {far}/.new {far}/"${{1##*/}}" && echo >>{far}/runs'):
    far.mkdir()
    restart(m, backup_command=command.format(far=far))
    wait_until("the first is copied", lambda: "the latest backup is done" in m.server_process.text())


def test_each_change_is_backed_up_and_copied_and_an_idle_mesh_makes_no_backup(single):
    m, control, far = single, single.control, single.dir / "far"
    copy_to(m, far)
    copy, daily = far / "latest.backup", backups(control)
    changes = [
        lambda: m.apply(entry("first"), sync=False),
        m.token,
        lambda: m.host("web").join(start=False),
        lambda: must(control.weft("host", "grant", "web", "db")),
        lambda: must(control.weft("host", "revoke", "web", "db")),
        lambda: must(control.weft("operator", "create", "ann", "--role", "view")),
        lambda: must(control.weft("operator", "revoke", "ann")),
        lambda: must(control.weft("host", "eject", "web")),
        lambda: [m.apply(entry(f"burst{n}"), sync=False) for n in range(20)],
        lambda: (m.apply(entry("last"), sync=False), m.server_process.kill(), m.start_server()),
    ]
    for n, change in enumerate(changes):
        runs = len((far / "runs").read_text())
        change()
        assert f"revision  {m.revision()}\n" in must(control.weft("backup", m.dir / f"{n}.backup"))
        hurry(m, f"change {n} is copied", lambda n=n: rows(copy) == rows(m.dir / f"{n}.backup"))
        assert len((far / "runs").read_text()) <= runs + 3
    revision = m.revision()
    wait_until("status follows", lambda: f"latest.backup has revision {revision}\n" in control.weft("status").stdout)
    assert backups(control) == daily and sorted(far.glob("*.backup")) == [copy, far / daily[0].name]

    made = latest(control).stat().st_mtime_ns
    restart(m, keep_backups=7)
    must(control.weft("backup", m.dir / "idle.backup"))
    must(control.weft("backup", m.dir / "own.backup", "--child"))
    assert re.findall("idle.backup|own.backup|partial-latest", must(control.weft("get", "audit"))) == ["idle.backup"]
    for _ in range(10):
        m.clock.advance(60_000)
        assert not status(control)["problems"]
    assert latest(control).stat().st_mtime_ns == made

    m.server_process.stop()
    (control.state / "weft.db").unlink()
    assert ", revision 0\n" in must(control.weft("restore", daily[0]))
    m.start_server()
    hurry(m, "it is replaced", lambda: status(control)["backupRevision"] < revision)
    assert rows(backups(control)[-1]) == rows(m.dir / f"{len(changes) - 1}.backup"), "the newer one stays"


def test_the_latest_backup_follows_while_its_copy_hangs_and_stays_whole_when_the_next_fails(single):
    m, control, far = single, single.control, single.dir / "far"
    copy_to(m, far, 'touch {far}/began && while [ -e {far}/hang ]; do sleep 0.1; done && cp "$1" {far}/')
    (far / "began").unlink()
    (far / "hang").touch()
    m.apply(entry("first"), sync=False)
    hurry(m, "the copy begins", (far / "began").exists)
    m.apply(entry("second"), sync=False)
    m.clock.advance(61_000)
    assert status(control)["problemCodes"] == ["backup-not-copied"] and "hangs" in said(control, "problems")
    hurry(m, "the local file follows", lambda: status(control)["backupRevision"] == m.revision())
    assert rows(latest(control)) != rows(far / "latest.backup")
    (far / "hang").unlink()
    hurry(m, "the copy follows", lambda: (far / "latest.backup").read_bytes() == latest(control).read_bytes())
    wait_until("it is no problem", lambda: not status(control)["problems"])

    before, ini = latest(control).read_bytes(), control.config / "server.ini"
    shutil.move(ini, m.dir / "aside")
    m.apply(entry("third"), sync=False)
    hurry(m, "it fails", lambda: "backup-failed" in status(control)["problemCodes"])
    assert latest(control).read_bytes() == before
    shutil.move(m.dir / "aside", ini)
    hurry(m, "it is tried again", lambda: status(control)["backupRevision"] == m.revision())
    assert not status(control)["problems"]


@pytest.mark.takes_long
def test_three_servers_copy_each_change_in_turn():
    with Mesh() as m:
        c, far = Cluster(m, 3), m.dir / "far"
        far.mkdir()
        for s in c:
            s.stop()
            alone = f"mkdir {far}/lock || touch {far}/overlap"
            copy = f'({alone}) && sleep 1 && cp "$1" {far}/{s.name} && rmdir {far}/lock'
            set_keys(s.host, backup_command=f'[ "${{1##*/}}" != latest.backup ] || ({copy})')
            s.start()
            c.wait_well()
        wait_until("all have begun", lambda: all((far / s.name).exists() for s in c), 60, every=0.5)
        (far / "overlap").unlink(missing_ok=True)  # the turns have moved with each restart
        must(c.followers()[0].weft("apply", "-f", "-", text=entry("first")))
        revision = c.writer().get("/v1/status")["revision"]
        for s in c:
            wait_until("it follows", lambda s=s: s.get("/v1/status")["backupRevision"] == revision, 60, every=0.5)
            assert json.loads(rows(far / s.name)["/head"])["revision"] == revision
        assert not (far / "overlap").exists()


# ---- the root's key on three servers ----


@pytest.mark.with_envoy
def test_a_key_in_a_file_is_not_lost_and_cures_an_expired_issuer_from_any_server():
    with Mesh() as m:
        clock = Clock(m.dir)
        c = Cluster(m, 3, **clock.env)
        holder, other = c.followers()
        holder.take_root_key()
        wait_until("all know", lambda: f"only on {holder.name}" in "".join(other.get("/v1/authority")["notes"]))
        holder.stop()
        done = other.weft("server", "remove", holder.name)
        assert done.returncode == 5 and "the only copy of the root's key" in done.stderr, done
        holder.start()

        web, shop = member(m, "web", clock, offers="web"), member(m, "shop", clock)
        m.wait_service(shop, URL)
        for s in c:
            s.stop()
        clock.set_wall(hours=24 * 1830)
        for s in c:
            s.start(ready=False)
        c.wait_linked()
        assert f"replace it by weft ca rotate on {holder.name}" in said(other.host, "problems")
        if c.writer() is holder:
            holder.stop()
            c.writer()
            holder.start(ready=False)
            c.wait_linked()
        must(holder.weft("ca", "rotate", "--wait"))
        for host in web, shop:
            host.agent.stop()
            host.start_agent(ready=False)
        wait_until("calls work", lambda: shop.http(URL, timeout=3).status == 200, 60)

        assert f"root.key is on the server {holder.name}" in other.weft("ca", "online").stderr
        must(holder.weft("ca", "online"))
        wait_until("the file is gone", lambda: not (holder.host.state / "ca/root.key").exists())
        must(other.weft("server", "remove", holder.name))


@pytest.mark.takes_long
def test_a_server_that_was_down_erases_the_key_and_one_that_joins_again_keeps_its_backups():
    with Mesh() as m:
        c, key = Cluster(m, 3), m.dir / "root.key"
        late = c.followers()[0]
        late.stop()
        must(c.writer().weft("ca", "offline", key))
        assert files_with(late.host, key)
        late.start()
        wait_until("it is erased", lambda: not files_with(late.host, key), every=0.5)

        late.stop()
        set_keys(late.host, keep_backups=30, backup_command='cp "$1" /dev/null')
        must(c.writer().weft("server", "remove", late.name))
        c.join(late, "--replace")
        wait_until("the command runs", lambda: metric(late.host, "weft_backup_copy_timestamp_seconds"))
        assert "\nkeep_backups = 30\n" in (late.host.config / "server.ini").read_text()


@pytest.mark.takes_long
def test_the_last_server_that_a_token_in_use_names_is_removed_only_by_force():
    with Mesh() as m:
        c = Cluster(m, 1)
        first, token = c[0], m.token(uses=100, ttl="8760h")
        m.host("vm").join(token)
        for _ in range(2):
            c.add()
        assert "names only one of the servers" in said(c[1].host, "notes")
        done = c[1].weft("server", "remove", first.name)
        assert done.returncode == 5 and "names no other server than s1" in done.stderr, done
        assert "warning: the join token" in must(c[1].weft("server", "remove", first.name, "--force"))
        wait_until("it is a problem", lambda: "names no present server" in said(c[1].host, "problems"))


# ---- three weeks ----


@pytest.mark.takes_long
@pytest.mark.with_envoy
def test_calls_outlast_the_first_certificates(single):
    m = single
    web, shop = member(m, "web", m.clock, offers="web"), member(m, "shop", m.clock)
    m.apply(STRICT)

    def is_renewed(days):
        """The certificate that `web` presents is valid so many days from the true time."""
        client = f"openssl s_client -connect {web.ip4}:8080 -alpn istio </dev/null"
        return m.control.run(f"{client} | env -u LD_PRELOAD openssl x509 -checkend {days * 86400}").returncode == 0

    for days in range(3, 22, 3):
        m.clock.pass_time(3 * 24)
        wait_until("it is renewed", lambda days=days: is_renewed(days + 6), 60, every=0.5)
        m.wait_service(shop, URL)
    web.agent.stop()
    web.start_agent()
    m.wait_service(shop, URL)


# ---- twelve years ----


class Decade:
    """Three servers and two hosts, one of which calls the other."""

    def __init__(self, mesh):
        self.mesh, self.clock, self.calls, self.days = mesh, Clock(mesh.dir), 0, 0
        self.cluster = Cluster(mesh, 1, **self.clock.env)
        first = self.cluster[0]
        first.stop()
        set_keys(first.host, leaf_lifetime="2160h", keep_audit_rows=100, settings_serial=1)
        first.start()
        for _ in range(2):
            self.cluster.add()
        self.web, self.shop = member(mesh, "web0", self.clock, offers="web"), member(mesh, "shop0", self.clock)
        mesh.wait_service(self.shop, URL)

    def any_server(self):
        return self.cluster[-1].use()

    def authority(self):
        return self.any_server().get("/v1/authority")

    @contextlib.contextmanager
    def no_call_fails(self):
        load = self.shop.load(URL, threads=1, headers={"Connection": "close"})
        try:
            yield
            load.wait_for(5)
        finally:
            seen = load.stop()
        assert set(seen["statuses"]) == {"200"} and not seen["errors"], (self.days, seen)
        self.calls += seen["statuses"]["200"]

    def is_renewed(self, host):
        """All its certificates are of today."""
        soon = time.strftime("%FT%TZ", time.gmtime(time.time() + (self.days + 89) * 86400))
        cap = self.authority()["issuer"]["notAfter"]
        return all(c.get("notAfter", "") >= min(soon, cap) for c in json.loads(host.page("/certs")[1])["certificates"])

    def pass_step(self):
        """No call is open while the clock jumps, because it would time out."""
        self.days += STEP_DAYS
        self.clock.pass_time(24 * STEP_DAYS)
        with self.no_call_fails():
            self.cluster.wait_linked()
            self.settle()

    def settle(self):
        def is_settled():
            is_steady = self.authority()["stage"] == "steady"
            return is_steady and all(
                self.is_renewed(h) and h.status()["link"]["connected"] for h in (self.web, self.shop)
            )

        wait_until("certificates are renewed", is_settled, 90, every=0.2)

    def replace_server(self):
        old = self.cluster[0]
        with self.no_call_fails():
            self.cluster.add()
            must(self.any_server().weft("server", "remove", old.name))
            old.stop()
            old.unplug()
            self.cluster.all.remove(old)
            self.cluster.wait_linked()
            self.settle()

    def replace_host(self):
        old = self.web if self.days // STEP_DAYS % 2 else self.shop
        self.any_server()
        if old is self.web:
            with self.no_call_fails():
                self.web = member(self.mesh, f"web{self.days}", self.clock, offers="web")
                wait_until("it serves", lambda: self.shop.http(URL).headers.get("x-app") == self.web.name)
                old.agent.stop()
        else:
            self.shop = member(self.mesh, f"shop{self.days}", self.clock)
            self.mesh.wait_service(self.shop, URL)
            old.agent.stop()
        must(self.any_server().weft("host", "remove", old.name))

    def stored(self):
        """Rows and bytes."""
        path = self.any_server().host.state / "weft.db"
        with contextlib.closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as db:
            return db.execute("SELECT count(*), sum(length(key) + length(value)) FROM keys").fetchone()


@pytest.mark.takes_long
def test_twelve_years_need_no_command():
    with Mesh() as m:
        d = Decade(m)
        first, sizes, issuers = d.authority(), [], set()
        for step in range(1, 61):
            d.pass_step()
            d.replace_host()
            if step % 9 == 0:
                d.replace_server()
            wait_until("all is well", lambda: not status(d.any_server().host)["problems"], 60, every=0.2)
            sizes.append(d.stored())
            issuers.add(d.authority()["issuer"]["serial"])
        print(f"{d.calls} calls, {len(issuers)} issuers; rows and bytes each year: {sizes[4::5]}")
        assert d.authority()["root"]["notAfter"] > first["root"]["notAfter"] and len(issuers) >= 4
        assert not {s.name for s in d.cluster} & {"s1", "s2", "s3"} and all(backups(s.host) for s in d.cluster)
        assert max(size for _, size in sizes[40:]) < 1.25 * max(size for _, size in sizes[10:30])


@pytest.mark.takes_long
def test_twelve_years_with_the_root_offline_bring_each_warning_in_time():
    with Mesh() as m:
        d, key, warnings = Decade(m), m.dir / "root.key", []
        must(d.any_server().weft("ca", "offline", key))
        for step in range(1, 61):
            d.pass_step()
            if step % 20 == 0:
                d.replace_server()
            server = d.any_server()
            assert "the root's key is offline" in said(server.host, "notes")
            for problem in d.authority()["problems"]:
                found = re.fullmatch(r"the certificate of the (\w+) ends (\S+): .* by weft (.*) FILE", problem)
                left = (time.mktime(time.strptime(found[2], "%Y-%m-%dT%H:%M:%SZ")) - time.time()) / 86400 - d.days
                warnings.append((found[1], round(left)))
                assert "authority-expiry" in ask(server.host.socket, "GET", "/metrics")[1]
                with d.no_call_fails():
                    must(server.weft(*found[3].split(), key, "--wait"))
        print(f"{d.calls} calls; warnings, with the days that were left: {warnings}")
        assert [what for what, _ in warnings] == ["issuer", "root"]
        assert warnings[0][1] > 180 - STEP_DAYS and warnings[1][1] > 365 - STEP_DAYS
        assert not any(files_with(s.host, key) for s in d.cluster)
