"""Steady requests to real programs, from inside a host, with the client libraries that Debian has.

    load.py FILE      JSON: [{"name", "kind", "every": seconds, ...arguments of the kind}]

Each case is a thread that makes one request after another, `every` seconds apart. A kind is a function below; what it
opened stays open between its requests if `kept` is true, as in a connection pool. A line on standard input is an order,
answered by a line of JSON:

    look    {case: {"good": n, "slowest_ms": n, "bad": [[seconds since the epoch, text]]}}, counted since the last look
    renew   the same; connections that are kept are opened anew
    stop    the same, and the end
"""

import ftplib
import http.client
import io
import itertools
import json
import smtplib
import socket
import sys
import threading
import time
import uuid

PATIENCE = 10  # seconds for a request


class Wrong(Exception):
    """An answer, but not the right one."""


def want(right, what):
    if not right:
        raise Wrong(what)


class Client:
    """`request` on a connection that `open` made."""

    def __init__(self, **args):
        self.args, self.count = args, itertools.count()
        self.open(**args)

    def close(self):
        pass


class Http(Client):
    def open(self, host, port, path="/", headers=None, expect="", body=None, method="GET", version=None):
        self.c = http.client.HTTPConnection(host, port, timeout=PATIENCE)
        self.path, self.headers, self.expect, self.body, self.method = path, headers or {}, expect, body, method
        if version == "1.0":
            self.c._http_vsn, self.c._http_vsn_str = 10, "HTTP/1.0"

    def request(self):
        self.c.request(self.method, self.path, self.body, self.headers)
        r = self.c.getresponse()
        text = r.read().decode("utf-8", "replace")
        want(r.status == 200 and self.expect in text, f"{r.status} {text[:200]!r}")

    def close(self):
        self.c.close()


class Postgres(Client):
    def open(
        self,
        host,
        port=5432,
        user="shop",
        dbname="shop",
        sql="insert into orders (text) values ('x') returning id",
        **more,
    ):
        import psycopg2

        self.c, self.sql = (
            psycopg2.connect(host=host, port=port, user=user, dbname=dbname, connect_timeout=PATIENCE, **more),
            sql,
        )
        self.c.autocommit = True

    def request(self):
        with self.c.cursor() as cursor:
            cursor.execute(self.sql)
            want(cursor.fetchone(), "no row")

    def close(self):
        self.c.close()


class Mysql(Client):
    def open(self, host, port=3306, user="shop", database="shop", sql="insert into orders (text) values ('x')"):
        import pymysql

        self.c, self.sql = (
            pymysql.connect(
                host=host,
                port=port,
                user=user,
                database=database,
                connect_timeout=PATIENCE,
                read_timeout=PATIENCE,
                autocommit=True,
            ),
            sql,
        )

    def request(self):
        with self.c.cursor() as cursor:
            want(cursor.execute(self.sql) > 0, "no row")

    def close(self):
        self.c.close()


class Redis(Client):
    """The master that Sentinels name, or one host."""

    def open(self, sentinels=None, master="main", host=None, port=6379):
        import redis.sentinel

        self.redis = redis
        if sentinels:
            host, port = redis.sentinel.Sentinel(
                [tuple(s) for s in sentinels], socket_timeout=PATIENCE
            ).discover_master(master)
        self.c = redis.Redis(host, port, socket_timeout=PATIENCE, socket_connect_timeout=PATIENCE)

    def request(self):
        text = uuid.uuid4().hex
        self.c.set("last", text)
        want(self.c.get("last"), "nothing there")

    def close(self):
        self.c.close()


class Memcached(Client):
    def open(self, host, port=11211):
        self.c = socket.create_connection((host, port), PATIENCE)
        self.f = self.c.makefile("rwb")
        self.key = uuid.uuid4().hex

    def request(self):
        text = str(next(self.count)).encode()
        self.f.write(b"set %s 0 60 %d\r\n%s\r\nget %s\r\n" % (self.key.encode(), len(text), text, self.key.encode()))
        self.f.flush()
        lines = [self.f.readline().strip() for _ in range(4)]
        want(lines[0] == b"STORED" and lines[2] == text, f"{lines}")

    def close(self):
        self.f.close()
        self.c.close()


class Amqp(Client):
    def open(self, host, port=5672, user="shop", password="shop"):
        import pika

        self.c = pika.BlockingConnection(
            pika.ConnectionParameters(
                host,
                port,
                "/",
                pika.PlainCredentials(user, password),
                heartbeat=20,
                socket_timeout=PATIENCE,
                blocked_connection_timeout=PATIENCE,
            )
        )
        self.channel = self.c.channel()
        self.queue = self.channel.queue_declare("", exclusive=True).method.queue

    def request(self):
        text = str(next(self.count)).encode()
        self.channel.basic_publish("", self.queue, text)
        end = time.monotonic() + PATIENCE
        while time.monotonic() < end:
            if self.channel.basic_get(self.queue, auto_ack=True)[2] == text:
                return
        raise Wrong("the message did not come back")

    def close(self):
        self.c.close()


class Mqtt(Client):
    def open(self, host, port=1883):
        import paho.mqtt.client as mqtt

        self.c, self.topic, self.heard = mqtt.Client(), f"load/{uuid.uuid4().hex}", {}
        ready = threading.Event()
        self.c.on_connect = lambda c, *_: c.subscribe(self.topic, 1)
        self.c.on_subscribe = lambda *_: ready.set()
        self.c.on_message = lambda _c, _u, m: self.heard[m.payload.decode()].set()
        self.lost = threading.Event()
        self.c.on_disconnect = lambda *_: self.lost.set()
        self.c.connect(host, port, keepalive=10)
        self.c.loop_start()
        want(ready.wait(PATIENCE), "no subscription")

    def request(self):
        want(not self.lost.is_set(), "disconnected")
        text = str(next(self.count))
        self.heard[text] = threading.Event()
        self.c.publish(self.topic, text, 1)
        want(self.heard[text].wait(PATIENCE), "the message did not come back")
        del self.heard[text]

    def close(self):
        self.c.on_disconnect = None
        self.c.disconnect()
        self.c.loop_stop()


class Smtp(Client):
    def open(self, host, port=25, to="someone@elsewhere.test"):
        self.c, self.to = smtplib.SMTP(host, port, "shop.corp.test", PATIENCE), to

    def request(self):
        self.c.sendmail("shop@corp.test", [self.to], "Subject: order\r\n\r\nText\r\n")

    def close(self):
        self.c.close()


class Ftp(Client):
    def open(self, host, passive=True, path="pub/file"):
        self.c, self.path = ftplib.FTP(timeout=PATIENCE), path
        self.c.trust_server_pasv_ipv4_address = True  # as older programs do
        self.c.connect(host)
        self.c.login()
        self.c.set_pasv(passive)

    def request(self):
        out = io.BytesIO()
        self.c.retrbinary(f"RETR {self.path}", out.write)
        want(out.tell() > 0, "an empty file")

    def close(self):
        self.c.close()


class Syslog(Client):
    """Lines by TCP; the test counts what arrived."""

    def open(self, host, port=514, tag="load"):
        self.c, self.tag = socket.create_connection((host, port), PATIENCE), tag

    def request(self):
        self.c.sendall(f"<14>Jan  1 00:00:00 shop {self.tag}: {uuid.uuid4().hex}\n".encode())

    def close(self):
        self.c.close()


class Etcd(Http):
    def open(self, host, port=2379):
        super().open(
            host, port, "/v3/kv/put", body=b'{"key": "bG9hZA==", "value": "eA=="}', method="POST", expect="revision"
        )


class Prometheus(Http):
    """All targets answer."""

    def open(self, host, targets, port=9090):
        super().open(host, port, "/api/v1/query?query=sum(up)")
        self.targets = targets

    def request(self):
        self.c.request("GET", self.path)
        r = json.loads(self.c.getresponse().read())
        up = int(r["data"]["result"][0]["value"][1])
        if up != self.targets:
            self.c.request("GET", "/api/v1/targets?state=active")
            targets = json.loads(self.c.getresponse().read())["data"]["activeTargets"]
            raise Wrong(
                "; ".join(f"{t['scrapeUrl']}: {t['lastError']}" for t in targets if t["health"] != "up")
                or f"{up} were up"
            )


KINDS = {
    k.__name__.lower(): k
    for k in (Http, Postgres, Mysql, Redis, Memcached, Amqp, Mqtt, Smtp, Ftp, Syslog, Etcd, Prometheus)
}


class Case:
    def __init__(self, name, kind, every=0.1, kept=False, **args):
        self.name, self.kind, self.every, self.kept, self.args = name, KINDS[kind], every, kept, args
        self.lock, self.stopping, self.renewing = threading.Lock(), threading.Event(), threading.Event()
        self.clear()
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def clear(self):
        self.good, self.slowest_ms, self.bad = 0, 0, []

    def run(self):
        client = None
        while not self.stopping.is_set():
            start, wrong = time.monotonic(), None
            try:
                client = client or self.kind(**self.args)
                client.request()
            except Exception as e:  # whatever the libraries have
                wrong = f"{type(e).__name__}: {e}".strip()[:400]
            ms = round((time.monotonic() - start) * 1000)
            if client and (wrong or not self.kept or self.renewing.is_set()):
                self.renewing.clear()
                try:
                    client.close()
                except Exception:
                    pass  # it is broken already
                client = None
            with self.lock:
                if wrong:
                    self.bad.append([round(time.time(), 3), f"{wrong} after {ms} ms"])
                else:
                    self.good += 1
                    self.slowest_ms = max(ms, self.slowest_ms)
            self.stopping.wait(max(0.0, self.every - (time.monotonic() - start)))
        if client:
            client.close()

    def look(self):
        with self.lock:
            seen = {"good": self.good, "slowest_ms": self.slowest_ms, "bad": self.bad}
            self.clear()
        return seen


def main():
    cases = [Case(**c) for c in json.loads(open(sys.argv[1]).read())]
    for line in sys.stdin:
        for c in cases:
            if line.strip() == "renew":
                c.renewing.set()
            elif line.strip() == "stop":
                c.stopping.set()
        if line.strip() == "stop":
            for c in cases:
                c.thread.join(PATIENCE)
        print(json.dumps({c.name: c.look() for c in cases}), flush=True)
        if line.strip() == "stop":
            return


main()
