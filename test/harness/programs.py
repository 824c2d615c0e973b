"""Programs from Debian, set up as their manuals say and without a thought of a mesh; what load.py asks of them; what
must hold.

Each class is a kind of program on hosts that it gives names to, of which one machine may have several. Their
configurations know each other by address, or by the names that the LAN's nameserver has. The load comes from `shop`;
`control` is a host that no rule by address lets in.

    programs.py      installs those that CI needs, which then runs without a network
"""

import functools
import json

import debian
import mesh
from machine import package
from mesh import Failed

wait_until = functools.partial(mesh.wait_until, every=0.2)  # each look starts a program or more


def write(machine, path, text, owner=None, mode=None):
    machine.must(
        "sh",
        "-c",
        'mkdir -p "${1%/*}"; cat >"$1"; '
        + (f'chown {owner} "$1"; ' if owner else "")
        + (f'chmod {mode} "$1"' if mode else ""),
        "sh",
        path,
        text=text,
    )


def enable(machine, *units):
    machine.must("systemctl", "enable", *units)
    machine.must("systemctl", "restart", *units, seconds=120)


def same(what, seen, wanted):
    if seen != wanted:
        raise Failed(f"{what}: {seen!r}, wanted {wanted!r}")


class Program:
    packages = ()
    services = {}  # host: {service: (port, protocol)}, as its operator would register them

    def __init__(self, site):
        self.site = site

    def __getattr__(self, name):
        """self.pg1: the machine that is pg1."""
        if name not in HOSTS:
            raise AttributeError(name)
        return self.site[self.site.places.get(name, name)]

    def set_up(self):
        raise NotImplementedError

    def load(self):
        return []

    def check(self):
        """Replication, failover, rules by address."""

    def renew(self):
        """The programs that an operator restarts to replace connections from before the mesh."""

    def fail_over(self):
        """Another host takes over."""


class Postgres(Program):
    packages = ("postgresql", "python3-psycopg2")
    services = {"pg1": {"orders": (5432, "tcp")}, "pg2": {"orders-replica": (5432, "tcp")}}

    def psql(self, machine, sql, user="postgres", host=None):
        command = ["psql", "-XAtqv", "ON_ERROR_STOP=1", "-c", sql]
        if host:
            return machine.run("env", "PGCONNECT_TIMEOUT=20", *command, "-h", host, "-U", user, "shop")
        return machine.must("runuser", "-u", "postgres", "--", *command, "shop").strip()

    def set_up(self):
        version = self.pg1.must("sh", "-c", "ls /usr/lib/postgresql | sort -V | tail -n 1").strip()
        for h in (self.pg1, self.pg2):
            write(
                h, f"/etc/postgresql/{version}/main/conf.d/net.conf", "listen_addresses = '*'\nfsync = off\n", mode=644
            )
            write(
                h,
                f"/etc/postgresql/{version}/main/pg_hba.conf",
                "local all all peer\nhost all all 127.0.0.1/32 trust\n"
                f"host shop shop {self.shop.ip4}/32 trust\nhost shop shop {self.app.ip4}/32 trust\n"
                f"host replication replica {self.pg2.ip4}/32 trust\n",
                "postgres:",
                640,
            )
        enable(self.pg1, "postgresql")
        self.pg1.must("runuser", "-u", "postgres", "--", "createuser", "shop")
        self.pg1.must("runuser", "-u", "postgres", "--", "createuser", "--replication", "replica")
        self.pg1.must("runuser", "-u", "postgres", "--", "createdb", "-O", "shop", "shop")
        self.psql(
            self.pg1,
            "set role shop; create table orders (id serial primary key, text text, at timestamptz default now())",
        )
        data = f"/var/lib/postgresql/{version}/main"
        self.pg2.must(
            f"systemctl stop postgresql; rm -rf {data}; "
            f"exec runuser -u postgres -- pg_basebackup -c fast -h {self.pg1.lan_name} -U replica -D {data} -R",
            seconds=120,
        )
        enable(self.pg2, "postgresql")

    def load(self):
        read = "select count(*) from pg_stat_activity"
        return [
            dict(name="postgres-new", kind="postgres", host=self.pg1.lan_name),
            dict(name="postgres-pool", kind="postgres", host=self.pg1.ip4, kept=True),
            dict(name="postgres-replica", kind="postgres", host=self.pg2.ip4, sql=read),
        ]

    def check(self):
        sql = "insert into orders (text) values ('replicated') returning id"
        number = self.psql(self.pg1, sql)
        wait_until(
            "the replica has the row",
            lambda: self.psql(self.pg2, f"select count(*) from orders where id = {number}") == "1",
        )
        same(
            "the replica as its primary sees it",
            self.psql(self.pg1, "select host(client_addr) from pg_stat_replication"),
            self.pg2.ip4,
        )
        refused = self.psql(self.control, "select 1", "shop", self.pg1.lan_name)
        if refused.returncode == 0 or f'no pg_hba.conf entry for host "{self.control.ip4}"' not in refused.stderr:
            raise Failed(f"a stranger at pg_hba.conf: {refused}")

    def renew(self):
        self.pg2.must("systemctl", "restart", "postgresql")


class Mariadb(Program):
    packages = ("mariadb-server", "python3-pymysql")
    services = {"my1": {"stock": (3306, "mysql")}, "my2": {"stock-replica": (3306, "tcp")}}

    def sql(self, machine, sql):
        return machine.must("mariadb", "-N", "-B", "-e", sql, seconds=60).strip()

    def set_up(self):
        for n, h in enumerate((self.my1, self.my2), 1):
            write(
                h,
                "/etc/mysql/mariadb.conf.d/99-net.cnf",
                f"[mariadbd]\nbind-address = 0.0.0.0\nserver-id = {n}\nlog-bin = log\n"
                "innodb-flush-log-at-trx-commit = 0\n",
            )
            enable(h, "mariadb")
        self.sql(
            self.my1,
            "create database shop; create table shop.orders (id int auto_increment primary key, text varchar(99));"
            f"create user shop@'{self.shop.lan_name}'; grant all on shop.* to shop@'{self.shop.lan_name}';"
            f"create user replica@'{self.my2.ip4}'; grant replication slave on *.* to replica@'{self.my2.ip4}'",
        )
        self.sql(
            self.my2,
            f"change master to master_host = '{self.my1.lan_name}', master_user = 'replica', "
            "master_use_gtid = slave_pos,"
            "master_connect_retry = 2; start slave",
        )

    def load(self):
        return [
            dict(name="mariadb-new", kind="mysql", host=self.my1.lan_name),
            dict(name="mariadb-pool", kind="mysql", host=self.my1.ip4, kept=True),
            dict(name="mariadb-replica", kind="mysql", host=self.my2.ip4, sql="select count(*) from orders"),
        ]

    def check(self):
        number = self.sql(self.my1, "insert into shop.orders (text) values ('replicated'); select last_insert_id()")
        wait_until(
            "the replica has the row",
            lambda: self.sql(self.my2, f"select count(*) from shop.orders where id = {number}") == "1",
        )
        seen = self.sql(self.my1, "select host from information_schema.processlist where user = 'replica'")
        same("the replica as its primary sees it", seen.split(":")[0], self.my2.lan_name)
        refused = self.control.run("mariadb", "-h", self.my1.lan_name, "-u", "shop", "-e", "select 1")
        if (
            refused.returncode == 0
            or f"'{self.control.lan_name}' is not allowed" not in refused.stderr
            and "Access denied" not in refused.stderr
        ):
            raise Failed(f"a stranger at the grants: {refused}")

    def renew(self):
        self.sql(self.my2, "stop slave; start slave")


class Redis(Program):
    packages = ("redis-server", "redis-sentinel", "python3-redis")
    services = {
        "rd1": {"sessions-1": (6379, "redis"), "sentinel-1": (26379, "redis")},
        "rd2": {"sessions-2": (6379, "redis"), "sentinel-2": (26379, "redis")},
        "web": {"sentinel-3": (26379, "tcp")},
    }

    def set_up(self):
        for h, more in ((self.rd1, ""), (self.rd2, f"replicaof {self.rd1.ip4} 6379\n")):
            h.must(
                "sh",
                "-c",
                "cat >>/etc/redis/redis.conf",
                text=f"bind 0.0.0.0 -::*\nprotected-mode no\nrepl-diskless-sync-delay 0\n{more}",
            )
            enable(h, "redis-server")
        for h in (self.rd1, self.rd2, self.web):
            write(
                h,
                "/etc/redis/sentinel.conf",
                f"port 26379\nprotected-mode no\ndir /var/lib/redis\nsentinel monitor main {self.rd1.ip4} 6379 2\n"
                "sentinel down-after-milliseconds main 3000\nsentinel failover-timeout main 15000\n"
                "pidfile /run/sentinel/redis-sentinel.pid\n",
                "redis:",
                640,
            )
            enable(h, "redis-sentinel")

    def load(self):
        sentinels = [(self.rd1.ip4, 26379), (self.rd2.ip4, 26379), (self.web.ip4, 26379)]
        return [
            dict(name="redis-new", kind="redis", sentinels=sentinels),
            dict(name="redis-pool", kind="redis", sentinels=sentinels, kept=True),
        ]

    def master(self):
        seen = {
            h.must("redis-cli", "-p", 26379, "sentinel", "get-master-addr-by-name", "main").split()[0]
            for h in (self.rd1, self.rd2, self.web)
        }
        return next((h for h in (self.rd1, self.rd2) if seen == {h.ip4}), None)

    def info(self, machine):
        lines = machine.must("redis-cli", "info", "replication").splitlines()
        return dict(line.split(":", 1) for line in lines if ":" in line)

    def check(self):
        master = wait_until("the sentinels agree", self.master)
        other = self.rd2 if master is self.rd1 else self.rd1
        replica = wait_until("the master has its replica", lambda: self.info(master).get("slave0"))
        same("the replica as its master sees it", replica.split(",")[0], f"ip={other.ip4}")
        same("replication", self.info(other)["master_link_status"], "up")
        for h in (self.rd1, self.rd2, self.web):  # sentinels announce themselves every two seconds
            wait_until(
                f"{h.name} has a quorum",
                lambda: h.must("redis-cli", "-p", 26379, "sentinel", "ckquorum", "main").startswith("OK"),
            )

    def fail_over(self):
        """The master goes, and the replica takes over. The old master comes back, and takes writes until the
        sentinels make it a replica."""
        old = wait_until("the sentinels agree", self.master)
        old.must("systemctl", "stop", "redis-server")
        wait_until("another master is chosen", lambda: self.master() not in (None, old), 60)
        old.must("systemctl", "start", "redis-server")
        wait_until("the old master is a replica", lambda: self.info(old)["role"] == "slave", 60)

    def renew(self):
        for h in (self.rd1, self.rd2, self.web):
            h.must("systemctl", "restart", "redis-sentinel")
        replica = self.rd2 if self.master() is self.rd1 else self.rd1
        replica.must("systemctl", "restart", "redis-server")


class Memcached(Program):
    packages = ("memcached",)
    services = {"cache": {"cache": (11211, "tcp")}}

    def set_up(self):
        self.cache.must("sed", "-i", "s/^-l .*/-l 0.0.0.0/", "/etc/memcached.conf")
        enable(self.cache, "memcached")

    def load(self):
        return [
            dict(name="memcached-new", kind="memcached", host=self.cache.lan_name),
            dict(name="memcached-pool", kind="memcached", host=self.cache.ip4, kept=True),
        ]


class Rabbitmq(Program):
    packages = ("rabbitmq-server", "python3-pika")
    services = {"mq": {"queue": (5672, None)}}

    def set_up(self):
        enable(self.mq, "rabbitmq-server")
        self.mq.must("rabbitmqctl", "add_user", "shop", "shop", seconds=120)
        self.mq.must("rabbitmqctl", "set_permissions", "shop", ".*", ".*", ".*", seconds=120)

    def load(self):
        return [
            dict(name="rabbitmq-new", kind="amqp", host=self.mq.lan_name, every=0.5),
            dict(name="rabbitmq-pool", kind="amqp", host=self.mq.ip4, kept=True),
        ]

    def check(self):
        login = f"import pika; pika.BlockingConnection(pika.ConnectionParameters('{self.mq.lan_name}'))"
        refused = self.control.run("python3", "-c", login)
        if "ACCESS_REFUSED" not in refused.stderr:
            raise Failed(f"guest is let in from another host: {refused}")


class Mosquitto(Program):
    packages = ("mosquitto", "python3-paho-mqtt")
    services = {"mq": {"events": (1883, "tcp")}}

    def set_up(self):
        write(self.mq, "/etc/mosquitto/conf.d/net.conf", "listener 1883\nallow_anonymous true\n")
        enable(self.mq, "mosquitto")

    def load(self):
        return [
            dict(name="mosquitto-new", kind="mqtt", host=self.mq.lan_name, every=0.3),
            dict(name="mosquitto-pool", kind="mqtt", host=self.mq.ip4, kept=True),
        ]


class Postfix(Program):
    packages = ("postfix",)
    services = {"mail": {"mail": (25, "tcp")}}

    def set_up(self):
        for line in (
            "mydestination = localhost",
            f"mynetworks = 127.0.0.0/8 {self.shop.ip4}/32",
            "default_transport = discard:",
            "inet_interfaces = all",
            "inet_protocols = ipv4",
            "smtpd_relay_restrictions = permit_mynetworks reject_unauth_destination",
        ):
            self.mail.must("postconf", "-e", line)
        enable(self.mail, "postfix")

    def load(self):
        return [
            dict(name="postfix", kind="smtp", host=self.mail.lan_name, every=0.5),
            dict(name="postfix-kept", kind="smtp", host=self.mail.ip4, every=0.5, kept=True),
        ]

    def check(self):
        send = (
            f"import smtplib; smtplib.SMTP('{self.mail.lan_name}').sendmail('a@b.test', "
            "['someone@elsewhere.test'], 'text')"
        )
        refused = self.control.run("python3", "-c", send)
        if "Relay access denied" not in refused.stderr:
            raise Failed(f"a stranger may relay: {refused}")


class Vsftpd(Program):
    packages = ("vsftpd",)
    services = {"mail": {"files": (21, "tcp")}}

    def set_up(self):
        write(
            self.mail,
            "/etc/vsftpd.conf",
            "listen=YES\nlisten_ipv6=NO\nanonymous_enable=YES\nconnect_from_port_20=YES\n"
            "secure_chroot_dir=/var/run/vsftpd/empty\n"
            "pasv_min_port=40000\npasv_max_port=40100\nseccomp_sandbox=NO\n",
        )
        write(self.mail, "/srv/ftp/pub/file", "text\n" * 10000)
        enable(self.mail, "vsftpd")

    def load(self):
        return [
            dict(name="ftp-passive", kind="ftp", host=self.mail.lan_name, every=0.2),
            dict(name="ftp-active", kind="ftp", host=self.mail.ip4, passive=False, every=0.2),
        ]


class Rsyslog(Program):
    packages = ("rsyslog",)
    services = {"mail": {"log": (514, "tcp")}}

    def set_up(self):
        write(
            self.mail,
            "/etc/rsyslog.d/net.conf",
            'module(load="imtcp")\ninput(type="imtcp" port="514")\ntemplate(name="by" type="string" '
            'string="%fromhost-ip% %msg%\\n")\n:syslogtag, startswith, '
            '"load" action(type="omfile" file="/var/log/load" template="by")\n',
        )
        enable(self.mail, "rsyslog")

    def load(self):
        return [dict(name="syslog", kind="syslog", host=self.mail.lan_name, kept=True)]

    def check(self):
        seen = wait_until("lines arrive", lambda: self.mail.must("tail", "-n", 1, "/var/log/load").split()[0])
        same("the sender of a line", seen, self.shop.ip4)


class Etcd(Program):
    packages = ("etcd-server", "etcd-client")
    services = {h: {f"etcd-{h}": (2379, None), f"etcd-{h}-peer": (2380, "tcp")} for h in ("cache", "mq", "mail")}

    def members(self):
        return [self.cache, self.mq, self.mail]

    def set_up(self):
        everyone = ",".join(f"{h.name}=http://{h.ip4}:2380" for h in self.members())
        for h in self.members():
            write(
                h,
                "/etc/default/etcd",
                f"ETCD_NAME={h.name}\nETCD_INITIAL_CLUSTER={everyone}\nETCD_UNSAFE_NO_FSYNC=true\n"
                f"ETCD_INITIAL_ADVERTISE_PEER_URLS=http://{h.ip4}:2380\nETCD_LISTEN_PEER_URLS=http://{h.ip4}:2380\n"
                f"ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379\nETCD_ADVERTISE_CLIENT_URLS=http://{h.ip4}:2379\n",
            )
            h.must("systemctl", "enable", "etcd")
            h.must("systemctl", "--no-block", "restart", "etcd")  # it waits for the others
        self.check()

    def is_healthy(self):
        ends = ",".join(f"http://{h.ip4}:2379" for h in self.members())
        done = self.cache.run(
            "etcdctl", "endpoint", "health", "-w", "json", "--endpoints", ends, env={"ETCDCTL_API": "3"}
        )
        return done.returncode == 0 and all(m["health"] for m in json.loads(done.stdout))

    def load(self):
        return [
            dict(name="etcd-new", kind="etcd", host=self.mq.ip4),
            dict(name="etcd-pool", kind="etcd", host=self.cache.lan_name, kept=True),
        ]

    def check(self):
        wait_until("etcd is healthy", self.is_healthy)

    def renew(self):
        for h in self.members():
            h.must("systemctl", "restart", "etcd")
            self.check()


class Web(Program):
    """nginx in front of gunicorn; the application asks the database."""

    packages = ("nginx-light", "gunicorn", "python3-psycopg2")
    services = {"web": {"www": (80, "http")}, "app": {"app": (8000, "http")}}
    application = """import psycopg2
def app(environ, start):
    try:
        return answer(environ, start)
    except psycopg2.Error as e:
        start("500 Internal Server Error", [])
        return [repr(e).encode()]
def answer(environ, start):
    c = psycopg2.connect(host="DATABASE", user="shop", dbname="shop")
    with c.cursor() as cursor:
        cursor.execute("select max(id) from orders")
        text = f"caller {environ['REMOTE_ADDR']} host {environ.get('HTTP_HOST')} order {cursor.fetchone()[0]}\\n\
".encode()
    c.close()
    start("200 OK", [("content-length", str(len(text)))])
    return [text]
"""

    def set_up(self):
        write(self.app, "/srv/app.py", self.application.replace("DATABASE", self.pg1.lan_name))
        write(
            self.app,
            "/etc/systemd/system/app.service",
            "[Service]\nUser=www-data\nWorkingDirectory=/srv\nExecStart=/usr/bin/gunicorn -w 2 --threads 4 "
            "--keep-alive 30 -b 0.0.0.0:8000 app:app\n[Install]\nWantedBy=multi-user.target\n",
        )
        enable(self.app, "app")
        write(
            self.web,
            "/etc/nginx/sites-enabled/default",
            f"""upstream backend {{ server {self.app.lan_name}:8000; keepalive 8; }}
server {{
    listen 80 default_server;
    location /app {{ proxy_pass http://backend; proxy_http_version 1.1; proxy_set_header Connection ""; \
proxy_set_header Host $host; }}
    location /plain {{ proxy_pass http://backend; }}
    include snippets/more*.conf;
}}
""",
        )
        enable(self.web, "nginx")

    def load(self):
        to = dict(kind="http", host=self.web.lan_name, port=80)
        return [
            dict(
                to,
                name="nginx-new",
                path="/app",
                headers={"Host": "www.example.com"},
                expect=f"caller {self.web.ip4} host www.example.com",
            ),
            dict(to, name="nginx-kept", path="/app", kept=True, expect=f"host {self.web.lan_name}"),
            dict(to, name="nginx-upstream-name", path="/plain", expect="host backend"),
            dict(to, name="nginx-health-1.0", path="/app", version="1.0", every=0.2),
        ]

    def renew(self):
        self.web.must("systemctl", "reload", "nginx")


class Php(Program):
    """php-fpm that accepts only that nginx."""

    packages = ("php-fpm",)
    services = {"app": {"php": (9000, "tcp")}}

    def set_up(self):
        write(self.app, "/srv/index.php", "<?php echo 'caller ', $_SERVER['REMOTE_ADDR'], \"\\n\";")
        self.app.must(
            "sh",
            "-c",
            f"""sed -i 's/^listen = .*/listen = 0.0.0.0:9000/; s/^;\
listen.allowed_clients.*/listen.allowed_clients = {self.web.ip4}/' \\
            /etc/php/*/fpm/pool.d/www.conf; cd /lib/systemd/system; systemctl enable --now php*-fpm.service; \
systemctl restart php*-fpm.service""",
        )
        write(
            self.web,
            "/etc/nginx/snippets/more-php.conf",
            f"location /php {{ fastcgi_pass {self.app.ip4}:9000; include fastcgi_params; "
            "fastcgi_param SCRIPT_FILENAME /srv/index.php; }\n",
        )
        self.web.must("systemctl", "reload", "nginx")

    def load(self):
        return [
            dict(
                name="nginx-php",
                kind="http",
                host=self.web.lan_name,
                port=80,
                path="/php",
                expect=f"caller {self.shop.ip4}",
            )
        ]


class Prometheus(Program):
    packages = ("prometheus", "prometheus-node-exporter")

    def __init__(self, site):
        super().__init__(site)
        self.targets = [h for h in site.hosts.values() if h is not self.control]
        self.services = {h.name: {f"{h.name}-node": (9100, "http")} for h in self.targets} | {
            "control": {"prometheus": (9090, "http")}
        }

    def set_up(self):
        for h in self.targets:
            enable(h, "prometheus-node-exporter")
        targets = ", ".join(f"'{h.lan_name}:9100'" for h in self.targets)
        write(
            self.control,
            "/etc/prometheus/prometheus.yml",
            "global: {scrape_interval: 5s, scrape_timeout: 5s}\nscrape_configs:\n- job_name: hosts\n"
            f"  static_configs: [{{targets: [{targets}]}}]\n",
        )
        enable(self.control, "prometheus")

    def renew(self):
        self.control.must("systemctl", "restart", "prometheus")

    def load(self):
        return [
            dict(name="prometheus", kind="prometheus", host=self.control.lan_name, targets=len(self.targets), every=0.5)
        ]


FEW = (Postgres, Redis, Vsftpd, Web)
ALL = (Postgres, Mariadb, Redis, Memcached, Rabbitmq, Mosquitto, Postfix, Vsftpd, Rsyslog, Etcd, Web, Php, Prometheus)
HOSTS = ("control", "shop", "web", "app", "pg1", "pg2", "my1", "my2", "rd1", "rd2", "cache", "mq", "mail")


def files(name, programs):
    """A Debian with them and with what weft needs, for machines to boot from."""
    return debian.install(name, {*debian.depends(package()), *(p for c in programs for p in c.packages)})


if __name__ == "__main__":
    files("few", FEW)
