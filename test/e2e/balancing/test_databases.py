"""The recipes of the guide Databases with Patroni and with Redis Sentinel, and failovers of each under writes: ten
with a server, and five in which the only server loses power with the primary. With a SWEEP_SEED, they are three and
two.

The control is HAProxy in front of the same nodes, with a writer of its own. A further writer on each node shows when
that node was promoted. pytest -s prints each failover.
"""

import dataclasses
import itertools
import json
import statistics
import subprocess
import time

import pytest
import sweeps
from databases import START_SECONDS, Patroni, Sentinel, cut_off, reconnect, without_server
from fixtures.guides import GUIDES, matches, steps
from fixtures.role_nodes import wait_claim
from mesh import APPS, PYTHON, Failed, Mesh, binary, wait_until

pytestmark = pytest.mark.takes_long
FAILOVERS = list(itertools.islice(itertools.cycle(["power loss", "switchover", "crash"]), sweeps.size(3, 10)))
RESUME_SECONDS = 2
# Either side may check just after the promotion or just before it. This is the interval of the guide's check with its
# jitter, the 50 ms for which a server collects changes, and the pause of a writer.
CHANCE_SECONDS = 0.4
MEDIAN_OF = 10  # failovers; with fewer, chance decides which median is lower
POWER_LOSSES = sweeps.size(2, 5)
AWAY_SECONDS = 5  # that the server stays away after HAProxy has found the successor
LATE_SECONDS = 4  # by which the successor's agent is made to reach the returning server after the others
RESTART_AS_EMPTY_PRIMARY = """sed -i /^replicaof/d redis.conf; rm -f dump.rdb; redis-cli debug crash-and-recover
until redis-cli ping; do :; done"""


def follow_guide(database, app):
    """Run the commands of this database's section; those of the first node on all nodes."""
    is_wanted = False
    for host, command, expected in steps(GUIDES / "databases.md"):
        is_wanted = is_wanted if host == "app" else host == database.nodes[0].name
        for h in [] if not is_wanted else [app] if host == "app" else database.nodes:
            done = h.run(command.replace("/etc/weft", str(h.config)).replace("weft ", f"{binary()} ", 1))
            assert done.returncode == 0 and "warning" not in done.stderr and matches(expected, done.stdout), done


class Writer:
    def __init__(self, host, database, to, *flags):
        self.process = host.start(
            "".join(("writer", *flags)), PYTHON, APPS / "database_writer.py", database.kind, to, *flags
        )

    def results(self, since=0.0):
        lines = [line.split() for line in self.process.text().split("\n")[:-1]]
        return [(float(at), result) for at, result in lines if float(at) > since]

    def first_write(self, node, since):
        return next((at for at, result in self.results(since) if result == node.ip4), None)

    def steady_since(self, node):
        """Return the time of the first write at the node after the last other result."""
        return self.first_write(node, max(at for at, result in self.results() if result != node.ip4))


def wait_until_well(mesh, database):
    primary = wait_until("two replicas follow a primary", database.primary, START_SECONDS, every=1)

    def is_well():
        status = json.loads(mesh.control.weft("status", "-o", "json").stdout)
        if problems := [text for part in (status, *status["hosts"]) for text in part.get("problems", [])]:
            raise Failed(problems)
        return mesh.control.weft("status").returncode == 0

    wait_until("weft status is OK", is_well, 60, every=1)
    return primary


def fail_over(mesh, database, how, writers, witnesses):
    """Return for each writer the seconds from the promotion to its first write, its writes that a standby refused, and
    those that the former primary took after the promotion, which are lost."""
    old = wait_until_well(mesh, database)
    began = time.time()
    wait_until("all write", lambda: all(w.first_write(old, began) for w in writers), every=0.2)
    began = time.time()
    if how == "power loss":
        cut_off(old)
        old.agent.kill()
    if how == "switchover":
        database.switch_over(old)
    else:
        database.crash(old)

    def find_promoted():
        return next((h for h in database.nodes if h is not old and witnesses[h].first_write(h, began)), None)

    new = wait_until("a replica is promoted", find_promoted, START_SECONDS, every=0.5)
    wait_until("all write again", lambda: all(w.first_write(new, began) for w in writers), START_SECONDS, every=0.5)
    if how == "power loss":
        reconnect(old)
        old.start_agent()
    if how != "switchover":
        database.start(old)
    assert wait_until_well(mesh, database) is new
    promoted = witnesses[new].first_write(new, began)
    return [
        (
            max(w.first_write(new, began) - promoted, 0),
            sum(result == "standby" for _, result in w.results(began)),
            sum(result == old.ip4 for _, result in w.results(promoted)),
        )
        for w in writers
    ]


def summarize(rows):
    seconds, refused, lost = zip(*rows)
    return (
        f"median {statistics.median(seconds):.2f} s, longest {max(seconds):.2f} s, "
        f"{sum(refused)} writes at a standby, {sum(lost)} at the former primary"
    )


def start_control(mesh, database):
    outside = mesh.host("outside")
    (outside.dir / "haproxy.cfg").write_text(database.haproxy())
    outside.start("haproxy", "haproxy", "-f", "haproxy.cfg")
    return Writer(outside, database, "127.0.0.1")


@pytest.mark.parametrize("kind", [Sentinel, Patroni])
def test_writes_follow_failovers(kind, record_property):
    with Mesh() as m:
        m.server()
        app, database = m.host("app").join(), kind(m)
        for node in database.nodes:
            node.join(services=f"default/{database.name},default/{database.name}-replica")
        follow_guide(database, app)
        writers = [Writer(app, database, database.name), start_control(m, database)]
        witnesses = {node: Writer(node, database, "127.0.0.1", "--stay") for node in database.nodes}
        meshed, control = [], []
        for how in FAILOVERS:
            ours, theirs = fail_over(m, database, how, writers, witnesses)
            print(f"{how}: weft {ours[0]:.2f} s {ours[1:]}, HAProxy {theirs[0]:.2f} s {theirs[1:]}", flush=True)
            meshed.append(ours)
            control.append(theirs)
        later = sum(ours[0] > theirs[0] for ours, theirs in zip(meshed, control))
        record_property("figure", f"weft: {summarize(meshed)}; HAProxy: {summarize(control)}; weft later in {later}")
        assert [refused for _, refused, _ in meshed] == [0] * len(FAILOVERS)
        assert all(ours[0] <= min(RESUME_SECONDS, theirs[0] + CHANCE_SECONDS) for ours, theirs in zip(meshed, control))
        if len(FAILOVERS) >= MEDIAN_OF:
            assert statistics.median(row[0] for row in meshed) <= statistics.median(row[0] for row in control)


def start_redis(mesh):
    mesh.server()
    app, database = mesh.host("app").join(), Sentinel(mesh)
    for node in database.nodes:
        node.join(services="default/redis,default/redis-replica")
    follow_guide(database, app)
    return app, database, wait_until_well(mesh, database)


def test_redis_keeps_its_writes_when_it_is_full_or_a_replica_restarts_empty():
    with Mesh() as m:
        app, database, primary = start_redis(m)
        writer = Writer(app, database, "redis")
        wait_until("it writes", lambda: writer.first_write(primary, 0))
        for node in [h for h in database.nodes if h is not primary] * 2:
            done = node.weft("deploy", "redis", "--watch", "0s", "--", "sh", "-c", RESTART_AS_EMPTY_PRIMARY)
            assert done.returncode == 0, done
            wait_until("both claim the role", lambda: "both claim" in m.control.weft("status").stdout, every=0.2)
            assert wait_until_well(m, database) is primary  # Sentinel has made it a replica again
        assert {result for _, result in writer.results()} == {primary.ip4}

        admin = primary.start("admin", "redis-cli", stdin=subprocess.PIPE).popen
        admin.stdin.write(b"config set maxclients 1\n")
        admin.stdin.flush()
        wait_until("the check fails", lambda: "keeps its role" in m.control.weft("status").stdout, every=0.2)
        assert node.run("sh", "-c", RESTART_AS_EMPTY_PRIMARY).returncode == 0
        wait_until("both claim the role", lambda: "both claim" in m.control.weft("status").stdout, every=0.2)
        time.sleep(3)
        admin.communicate(b"config set maxclients 1000\n")
        assert wait_until_well(m, database) is primary
        assert {result for _, result in writer.results()} == {primary.ip4}


def test_redis_is_promoted_during_its_deploy():
    with Mesh() as m:
        app, database, old = start_redis(m)
        new, writer = next(h for h in database.nodes if h is not old), Writer(app, database, "redis")
        database.bar(next(h for h in database.nodes if h not in (old, new)), True)
        promote = "redis-cli -p 26379 sentinel failover test; until redis-cli role | grep master; do sleep 0.1; done"
        done = new.weft("deploy", "redis", "--watch", "0s", "--", "sh", "-c", promote)
        assert done.returncode == 0, done
        wait_until("it writes to the successor", lambda: writer.first_write(new, 0))
        assert old.run("redis-cli", "role").stdout.startswith("master")  # Sentinel demotes it only after 8 s


# ---- without a server ----


def test_planned_failovers_without_a_server_lose_no_more_writes_than_haproxy(record_property):
    """Sentinel demotes the former primary about 10 s after the promotion. Its writes until then are lost."""
    with Mesh() as m:
        app, database, old = start_redis(m)
        idle = m.host("idle").join()
        assert idle.run("redis-cli", "-h", "redis", "ping").stdout == "PONG\n"
        pairs = {"kept": [Writer(app, database, "redis"), start_control(m, database)]}
        pairs["new"] = [Writer(h, database, to, "--anew") for h, to in ((app, "redis"), (m["outside"], "127.0.0.1"))]
        writers = [w for pair in pairs.values() for w in pair]
        witnesses = {node: Writer(node, database, "127.0.0.1", "--stay") for node in database.nodes}
        m.server_process.stop()
        time.sleep(1)  # a caller counts as idle only 0.75 s after its last call
        lost = []
        for _ in range(3):
            began = time.time()
            wait_until("all write", lambda: all(w.first_write(old, began) for w in writers), 60, every=0.2)
            began = time.time()
            database.switch_over(old)
            others = [h for h in database.nodes if h is not old]
            new = wait_until(
                "a promotion", lambda: next((h for h in others if witnesses[h].first_write(h, began)), None), 60
            )
            wait_claim(new, "redis")
            assert old.run("redis-cli", "role").stdout.startswith("master")
            assert (
                new.ip4 in idle.run("redis-cli", "-h", "redis", "config", "get", "replica-announce-ip").stdout.split()
            )
            wait_until("both others follow it", lambda: database.primary() is new, START_SECONDS, every=1)
            promoted = witnesses[new].first_write(new, began)
            lost.append([sum(to == old.ip4 for _, to in w.results(promoted)) for w in writers])
            old = new
        figure = f"lost by weft and HAProxy with a kept connection, and by both with new ones: {lost}"
        print(figure)
        record_property("figure", figure)
        assert all(row[0] <= row[1] and row[2] <= row[3] for row in lost)


def test_a_rejected_redis_serves_when_the_chosen_one_dies():
    with Mesh() as m:
        app, database, primary = start_redis(m)
        writer = Writer(app, database, "redis")
        for _, sentinel in database.running.values():
            sentinel.kill()
        successor = next(h for h in database.nodes if h is not primary)
        assert successor.run("redis-cli", "replicaof", "no", "one").stdout == "OK\n"
        wait_until("both claim the role", lambda: "both claim" in m.control.weft("status").stdout, every=0.2)
        successor.settle()
        m.server_process.stop()
        wait_until("it writes to the successor", lambda: writer.first_write(successor, 0))
        database.crash(successor)
        died = time.time()
        wait_until("it writes to the other", lambda: writer.first_write(primary, died))


# ---- the only server is on the primary's machine ----


@dataclasses.dataclass
class Outage:
    """What one writer saw of a power loss. Times are in seconds."""

    caller: str
    after_control: float  # from HAProxy's first write at the successor to its own
    after_return: float  # from the return of the machine until its writes stay at the successor
    at_standby: int
    at_former: int
    at_former_by_control: int

    def __str__(self):
        return (
            f"{self.caller}: {self.after_control:+.2f} s after HAProxy, steady {self.after_return:.1f} s after the "
            f"return, {self.at_standby} writes at a standby, {self.at_former} at the former primary "
            f"(HAProxy {self.at_former_by_control})"
        )


class Site:
    """Three nodes, of which `home` also has the server, and two callers."""

    def __init__(self, mesh, kind):
        self.mesh, self.database = mesh, kind(mesh)
        database = self.database
        self.home = mesh.server(database.primary().name)
        database.prefer(self.home)
        apps = [mesh.host("app1"), mesh.host("app2")]
        self.standbys = [node for node in database.nodes if node is not self.home]
        for host in *database.nodes, *apps:
            grant = {} if host in apps else {"services": f"default/{database.name},default/{database.name}-replica"}
            host.join(**grant)
        follow_guide(database, apps[0])
        self.writers = {app: Writer(app, database, database.name) for app in apps}
        self.control = start_control(mesh, database)

    def wait_for_writes(self, node):
        since, writers = time.time(), [self.control, *self.writers.values()]
        wait_until(f"all write to {node.name}", lambda: all(w.first_write(node, since) for w in writers), 60, every=0.5)

    def return_to_home(self):
        if (primary := wait_until_well(self.mesh, self.database)) is not self.home:
            self.database.switch_over(primary)
            wait_until("it is the primary", lambda: self.database.primary() is self.home, START_SECONDS, every=1)
        assert wait_until_well(self.mesh, self.database) is self.home
        self.wait_for_writes(self.home)

    def boot(self, is_database_first):
        """The database starts with its old data and role. Its agent may or may not see it down."""
        reconnect(self.home)
        if is_database_first:
            self.database.start(self.home)
        self.mesh.start_server()
        self.home.start_agent()
        if not is_database_first:
            time.sleep(1)
            self.database.start(self.home)

    def lose_power(self, new, is_database_first):
        home, control = self.home, self.control
        self.return_to_home()
        for node in self.standbys:
            self.database.bar(node, node is not new)
        cut_off(home)
        self.mesh.server_process.kill()
        home.agent.kill()
        self.database.crash(home)
        died = time.time()
        resumed = wait_until("HAProxy finds it", lambda: control.first_write(new, died), START_SECONDS, every=0.5)
        time.sleep(AWAY_SECONDS)
        returned = time.time()
        with without_server(new):
            self.boot(is_database_first)
            time.sleep(LATE_SECONDS)
        assert wait_until_well(self.mesh, self.database) is new
        self.wait_for_writes(new)
        return [
            Outage(
                caller=app.name,
                after_control=writer.first_write(new, died) - resumed,
                after_return=max(writer.steady_since(new) - returned, 0),
                at_standby=sum(to == "standby" for _, to in writer.results(died)),
                at_former=sum(to == home.ip4 for _, to in writer.results(returned)),
                at_former_by_control=sum(to == home.ip4 for _, to in control.results(returned)),
            )
            for app, writer in self.writers.items()
        ]


def suffer_outages(kind):
    outages = []
    with Mesh() as m:
        site = Site(m, kind)
        for n in range(POWER_LOSSES):
            successor = site.standbys[n // 2 % 2]
            seen = site.lose_power(successor, is_database_first=n % 2 == 1)
            print(f"power loss {n + 1}, to {successor.name}", *seen, sep="\n  ", flush=True)
            outages += seen
    return outages


def describe(outages):
    delays = [o.after_control for o in outages]
    return (
        f"median {statistics.median(delays):+.2f} s and at most {max(delays):+.2f} s after HAProxy, "
        f"{sum(o.at_former for o in outages)} writes at the former primary "
        f"(HAProxy {sum(o.at_former_by_control for o in outages)})"
    )


def misses_the_goal(outage):
    return outage.after_control > RESUME_SECONDS or outage.after_return or outage.at_standby or outage.at_former


@pytest.mark.parametrize("kind", [Sentinel, Patroni])
def test_writes_resume_when_the_server_dies_with_the_primary(kind, record_property):
    outages = suffer_outages(kind)
    record_property("figure", describe(outages))
    assert not [str(o) for o in outages if misses_the_goal(o)]
